"""Notes on likely mistakes: which definitions get one, and that every interface gives the same."""

import re
from datetime import UTC, date, datetime, timedelta

import msgspec
import pytest

from fencepost import testing
from fencepost.main import main
from fencepost.models.definitions import ApplyBody
from fencepost.process.dev.schedule_follower import ScheduleFollower
from fencepost.schedules.validation import validate
from tests.support import incident
from tests.support.deployments import Site, hourly, rule, toml_file

NOW_MS = int(datetime(2027, 1, 10, tzinfo=UTC).timestamp()) * 1000
WEEKENDS = {"exclude": ["sat,sun"]}


def body_of(**settings):
    target = {} if "pod" in settings else {"command": {"argv": ["pay"]}}
    return msgspec.convert({"schedules": [{"namespace": "shop", "name": "pay"} | target | settings]}, ApplyBody)


def notes(**settings):
    _, found = validate(body_of(**settings), NOW_MS)
    return found


@pytest.mark.parametrize(
    ("cron", "settings", "text"),
    [
        ("* 3 * * *", {}, "every minute of each matching hour"),
        ("* */6 * * *", {}, "every minute of each matching hour"),
        ("* * * * sun", {}, "each matching day; to run once, write 0 as the minute and hour"),
        ("* */5 * * * *", {}, "every second of each matching minute"),
        ("0 9 */30 * *", {}, 'some runs are 1 day apart; use every = "30d"'),
        ("*/45 * * * *", {}, "15 minutes apart"),
        ("0 */23 * * *", {}, "1 hour apart"),
        ("0 9 30 * *", {}, "no run in 2027-02, for lack"),
        ("0 9 31 3,6,9,12 *", {}, "no run in 2027-06, 2027-09, for lack"),
        ("0 9 30 * *", {"start": "2031-06-01"}, "no run in 2032-02, for lack"),
        ("0 9 30 * *", {}, 'add a second trigger, "0 9 L 2 *"'),
        ("0 9 31 * *", {}, "for a month's last day, write L"),
        ("0 9 30W * *", {}, 'add a second trigger, "0 9 LW 2 *"'),
        ("0 9 29 * *", {"start": "2027-03-01"}, "no run in 2029-02, for lack"),
        ("0 9 15,30 * *", {}, "loses a run in 2027-02, for lack"),
        ("0 9 30,L * *", {}, "once in 2027-04, 2027-06, 2027-09, 2027-11, where its days fall on one date"),
        ("0 9 1W,2W * *", {}, "once in 2027-01, 2027-05, 2027-08, 2027-10, where"),
        ("0 9 20W * *", {"start": "2027-03-20"}, "no run for 2027-03-20, because W moves it to 2027-03-19"),
        ("0 9 20W * *", {"end": "2027-06-20T23:59"}, "no run for 2027-06-20, because W moves it to 2027-06-21"),
        ("0 9 1 * *", WEEKENDS | {"required": False}, "no run in 2027-05, 2027-08, 2028-01, because"),
        ("0 0 1 * *", WEEKENDS | {"timezone": "Pacific/Auckland"}, "no run on 2027-05-01, 2027-08-01, 2028-01-01,"),
    ],
)
def test_a_calendar_that_surprises_is_noted(cron, settings, text):
    (note,) = notes(cron=cron, **settings)
    assert text in note


@pytest.mark.parametrize(
    "cron",
    [
        *("* * * * *", "* * * * * *", "* 9-17 * * 1-5", "* * * * 1-5", "* 23,0 * * *", "*/5 3 * * *", "0-59 3 * * *"),
        *("*/7 * * * *", "5-55/10 * * * *", "*/45 3 * * *", "0 */5 * * *", "0 0 */2 * *", "0 0 */3 * *", "0 0 1 */3 *"),
        *("@monthly", "@yearly", "0 0 L * *", "0 0 28-31 * *", "0 0 29 2 *", "0 0 * * fri#5", "0 30 * * * *"),
    ],
)
def test_a_usual_expression_gets_no_note(cron):
    assert notes(cron=cron) == []


@pytest.mark.parametrize(
    "settings",
    [
        {"cron": "0 9 * * *"} | WEEKENDS,
        {"cron": "0 6 13 * *", "exclude": ["sat,sun,mon,tue,wed,thu"]},
        {"cron": "0 9 1W * *"} | WEEKENDS,
        {"cron": "0 9 1 * *", "end": "2027-04-15T00:00Z"} | WEEKENDS,
        {"cron": "0 9 30 * *", "start": "2027-03-01", "end": "2027-12-31T00:00Z"},
        {"triggers": [{"cron": "0 9 30 * *"}, {"cron": "0 9 L 2 *"}]},
        {"triggers": [{"cron": "0 9 15,30 * *"}, {"cron": "0 9 L 2 *"}]},
        {"cron": "0 9 15,L * *"},
        {"cron": "0 9 20W * *", "start": "2027-03-19", "end": "2027-06-21T23:59"},
        {"cron": "0 9 1 * *", "start": "9995-12-01"},
        {"cron": "0 9 20W * *", "start": "9995-12-01"},
        {"cron": "0 9 * * *", "idempotent": False} | WEEKENDS,
        {"cron": "0 6 13 * *", "idempotent": False, "exclude": ["sat,sun,mon,tue,wed,thu"]},
        {"cron": "0 9 25 * *", "idempotent": False, "shift": {"to": "next"}} | WEEKENDS,
    ],
)
def test_a_month_is_not_omitted_if_it_has_a_run_or_was_not_meant_to(settings):
    assert notes(**settings) == []


@pytest.mark.parametrize("declared", [{"idempotent": False}, {"idempotent": True, "required": True}])
@pytest.mark.parametrize(
    ("trigger", "is_payday"),
    [
        ({"cron": "0 9 15,L * *"}, lambda day: day.day == 15 or (day + timedelta(days=1)).day == 1),
        ({"cron": "0 9 * * fri"}, lambda day: f"{day:%a}" == "Fri"),
        ({"every_s": 14 * 86_400, "origin": "2027-03-12T09:00"}, lambda day: (day - date(2027, 3, 12)).days % 14 == 0),
        ({"at": ["2027-02-26T09:00", "2027-03-26T09:00", "2027-04-30T09:00"]}, lambda day: day == date(2027, 3, 26)),
    ],
)
def test_each_excluded_payday_is_named(trigger, is_payday, declared):
    (note,) = notes(exclude=["sat,sun", "2027-03-26"], **trigger, **declared)
    coming = [date(2027, 1, 10) + timedelta(days=n) for n in range(387)]
    lost = [day for day in coming if is_payday(day) and (day.weekday() > 4 or day == date(2027, 3, 26))]
    assert re.findall(r"\d{4}-\d\d-\d\d", note) == list(map(str, lost))
    assert "set shift" in note


@pytest.mark.parametrize(
    ("settings", "obstacle"),
    [
        ({"cron": "0 9,15 25 * *", "exclude": ["sat,sun"]}, "needs one time of day"),
        ({"cron": "0 9 25 * *", "exclude": ["sat,sun 08:00-12:00"]}, "exclude whole days only"),
    ],
)
def test_the_note_on_paydays_does_not_advise_a_shift_that_would_be_refused(settings, obstacle):
    (note,) = notes(required=True, idempotent=False, **settings)
    assert "set shift" not in note
    assert obstacle in note


@pytest.mark.parametrize(
    ("days", "origin", "timezone", "moved"),
    [
        (14, "2027-07-02T00:00", "Europe/Berlin", "2027-11-04"),
        (1, "2027-03-02T23:30", "Europe/London", "2027-03-29"),
        (14, "2027-07-02T09:00", "Europe/Berlin", None),
        (1, "2027-07-02T00:00", "Asia/Tokyo", None),
    ],
)
def test_an_interval_of_days_whose_date_changes_with_the_clocks_is_noted(days, origin, timezone, moved):
    found = notes(every_s=days * 86_400, origin=origin, timezone=timezone)
    assert [re.search(r"its run of (\S+) across midnight", each)[1] for each in found] == ([moved] if moved else [])


@pytest.mark.parametrize(
    ("argv", "syntax"),
    [
        (["pay", "$FENCEPOST_IDEMPOTENCY_KEY"], "$FENCEPOST_IDEMPOTENCY_KEY"),
        (["pay", "--token=hunter2${TOKEN}"], "$TOKEN"),
        (["pay", "$PARAM_DAYS"], "$PARAM_DAYS"),
        (["bash", "pay.sh", "$HOME/x"], "$HOME"),
        (["bash", "-e", "pay.sh", "$HOME/x"], "$HOME"),
        (["python3", "pay.py", "-c", "$HOME/x"], "$HOME"),
        (["psql", "-c", "call pay('$FENCEPOST_RUN_ID')"], "$FENCEPOST_RUN_ID"),
        (["pay", "hunter2-$(date +%F)"], "$("),
        (["pay", "<", "orders.csv"], "<"),
        (["pay", "2>/dev/null"], "2>"),
        (["pay", ">>pay.log"], ">>"),
        (["sh", "-c", "pay $HOME $(date) 2>/dev/null"], None),
        (["timeout", "5", "/bin/bash", "-euo", "pipefail", "-lc", "pay $HOME"], None),
        (["flock", "/run/pay.lock", "-c", "pay $HOME"], None),
        (["perl", "-e", "print $("], None),
        (["ssh", "db", "pay", "2>/dev/null"], None),
        (["awk", "{ print $(NF) }"], None),
        (["mail", "<ops@example.com>", "<b>", ">=1.0", ">1.5", "$5", "$HOMEPAGE", '{"$set": 1}'], None),
    ],
)
def test_shell_syntax_is_noted_unless_a_program_reads_it(argv, syntax):
    found = notes(cron="@daily", command={"argv": argv, "env": {"TOKEN": "x"}}, params={"days": {"default": 7}})
    assert [note.split('"')[1] for note in found] == ([syntax] if syntax else [])
    assert "hunter2" not in str(found)


def test_the_arguments_of_a_pod_are_literal_too():
    assert len(notes(cron="@daily", pod={"image": "shop", "args": ["pay", "$(FENCEPOST_RUN_ID)"]})) == 1
    assert notes(cron="@daily", pod={"image": "shop", "command": ["sh"], "args": ["-c", "pay $(date)"]}) == []


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"cron": "* 3 * * *"}, "60 times a day"),
        ({"cron": "0 6 * * * *"}, "24 times a day"),
        ({"cron": "0 9 * * 1-5"}, "5 times a week"),
        ({"cron": "0 9 1,L * *"}, "twice a month"),
        ({"cron": "0 9 */30 * *"}, "19 times a year"),
        ({"cron": "0 9 30 * *"}, "11 times a year"),
        ({"cron": "0 9 29 2 *"}, "not every year"),
        ({"every_s": 30, "max_runs": 3}, "every 30s, at most 3 times in all"),
        ({"triggers": [{"cron": "@weekly"}, {"cron": "@yearly"}]}, "once a week and once a year"),
    ],
)
def test_validate_says_how_often_a_schedule_runs(settings, text):
    report, _ = validate(body_of(**settings), NOW_MS)
    assert report.schedules[0].frequency == text


def test_every_interface_gives_the_same_notes(tmp_path, capsys, caplog):
    def noted(lines):
        return sorted(line.partition("note: ")[2] for line in lines if "note: " in line)

    charge = {"task": "charge", "retry_on": ["OSError"]}
    schedules = [
        hourly("burst", cron="* 3 * * *"),
        hourly("either", cron="0 9 1-7 * tue"),
        hourly("key", command={"argv": ["pay", "$FENCEPOST_IDEMPOTENCY_KEY"]}),
        hourly("killed", retry={"attempts": 2, "on_exit_codes": [137]}),
        hourly("catch-up", catch_up={"policy": "all"}),
        {"namespace": "demo", "name": "listed", "cron": "@daily", "call": charge, "idempotent": False},
        {"namespace": "demo", "name": "slipped", "cron": "@daily", "call": {"task": "bill", "args": {"keep": 3}}},
    ]
    rules = [rule("mail", command={"argv": ["mail", "-s", "$FENCEPOST_SUBJECT"]})]
    site, path, followed = Site(tmp_path), tmp_path / "all.toml", []
    path.write_text(toml_file(schedules + rules))
    assert main(["validate", str(path)]) == 0
    expected = noted(capsys.readouterr().err.splitlines())
    assert len(expected) == len(schedules + rules)
    for options, status in (("--dry-run", 10), ("--strict", 0), ("--strict --prune", 0)):
        assert noted(site.cli(f"apply -f {path} {options}", status).splitlines()) == expected
    client = incident.client(site.owner)
    ScheduleFollower(path, tmp_path / "names", client, followed.append, site.clock.wall_ms).apply_if_changed()
    assert noted(followed) == expected
    with testing.Client() as application:
        application.apply({"schedules": schedules, "notify": rules})
    assert noted(caplog.messages) == expected
