"""A timer and its service become a schedule that runs when systemd would start it, or a comment that says why not."""

from pathlib import Path

import pytest

from fencepost.models.requests import CatchUpBody
from tests.rigs.imported import Imported, imported, runs

SERVICE = "[Service]\nType=oneshot\nExecStart=/usr/bin/true\n"

# As `systemd-analyze calendar --base-time='2026-10-28 23:30:00 UTC' --iterations=3` of systemd 252 has them.
CALENDAR = {
    "minutely": ["2026-10-28 23:31:00", "2026-10-28 23:32:00", "2026-10-28 23:33:00"],
    "hourly": ["2026-10-29 00:00:00", "2026-10-29 01:00:00", "2026-10-29 02:00:00"],
    "daily": ["2026-10-29 00:00:00", "2026-10-30 00:00:00", "2026-10-31 00:00:00"],
    "weekly": ["2026-11-02 00:00:00", "2026-11-09 00:00:00", "2026-11-16 00:00:00"],
    "monthly": ["2026-11-01 00:00:00", "2026-12-01 00:00:00", "2027-01-01 00:00:00"],
    "quarterly": ["2027-01-01 00:00:00", "2027-04-01 00:00:00", "2027-07-01 00:00:00"],
    "semiannually": ["2027-01-01 00:00:00", "2027-07-01 00:00:00", "2028-01-01 00:00:00"],
    "yearly": ["2027-01-01 00:00:00", "2028-01-01 00:00:00", "2029-01-01 00:00:00"],
    "Monday 09:00": ["2026-11-02 09:00:00", "2026-11-09 09:00:00", "2026-11-16 09:00:00"],
    "Mon..Fri 08..18:00/15": ["2026-10-29 08:00:00", "2026-10-29 08:15:00", "2026-10-29 08:30:00"],
    "Mon..Wed,Sat 7:00:00/20": ["2026-10-31 07:00:00", "2026-10-31 07:00:20", "2026-10-31 07:00:40"],
    "10..15/2:00": ["2026-10-29 10:00:00", "2026-10-29 12:00:00", "2026-10-29 14:00:00"],
    "*:0/5:30": ["2026-10-28 23:30:30", "2026-10-28 23:35:30", "2026-10-28 23:40:30"],
    "Sat,Sun *-*-* 6,18:00": ["2026-10-31 06:00:00", "2026-10-31 18:00:00", "2026-11-01 06:00:00"],
    "*-*-1/2 10:30": ["2026-10-29 10:30:00", "2026-10-31 10:30:00", "2026-11-01 10:30:00"],
    "*-*~01 12:00": ["2026-10-31 12:00:00", "2026-11-30 12:00:00", "2026-12-31 12:00:00"],
    "*-*~3 12:00": ["2026-10-29 12:00:00", "2026-11-28 12:00:00", "2026-12-29 12:00:00"],
    "Mon *-05~07/1": ["2027-05-31 00:00:00", "2028-05-29 00:00:00", "2029-05-28 00:00:00"],
    "Mon *-*-1..7 09:00": ["2026-11-02 09:00:00", "2026-12-07 09:00:00", "2027-01-04 09:00:00"],
    "Sun *-*-1..7,15..21 01:00": ["2026-11-01 01:00:00", "2026-11-15 01:00:00", "2026-12-06 01:00:00"],
    "Fri *-*-13 06:00": ["2026-11-13 06:00:00", "2027-08-13 06:00:00", "2028-10-13 06:00:00"],
    "Wed *-*~1..3": ["2026-12-30 00:00:00", "2027-03-31 00:00:00", "2027-04-28 00:00:00"],
    "*-02-29": ["2028-02-29 00:00:00", "2032-02-29 00:00:00", "2036-02-29 00:00:00"],
    "2027-03-05 08:05:40": ["2027-03-05 08:05:40"],
    "@1900000000": ["2030-03-17 17:46:40"],
}
# The same around the changes of a clock: what it jumps over is left out, what it shows twice runs once.
CLOCK_CHANGES = [
    ("2026-03-28 12:00:00", "02:30 Europe/Berlin", ["2026-03-30 00:30:00", "2026-03-31 00:30:00"]),
    ("2026-10-24 12:00:00", "02:30 Europe/Berlin", ["2026-10-25 00:30:00", "2026-10-26 01:30:00"]),
    ("2026-03-28 23:10:00", "*:00/30 Europe/Berlin", ["2026-03-28 23:30:00", "2026-03-29 00:00:00"]),
    ("2026-03-29 00:10:00", "0/2:00 Europe/Berlin", ["2026-03-29 02:00:00", "2026-03-29 04:00:00"]),
    ("2026-10-24 12:00:00", "daily America/New_York", ["2026-10-25 04:00:00", "2026-10-26 04:00:00"]),
]
# As `systemd-analyze timespan` has them, in seconds.
TIMESPANS = {"90": 90, "5min 20s": 320, "1h30m": 5_400, "1.5h": 5_400, "2 weeks": 1_209_600, "1M": 2_629_800}


def timer(folder: Path, timer: str, service: str = SERVICE, name: str = "backup") -> Imported:
    text = f"# /etc/systemd/system/{name}.timer\n[Timer]\n{timer}\n# /etc/systemd/system/{name}.service\n{service}"
    return imported(folder, text)


@pytest.mark.parametrize("expression", CALENDAR)
def test_it_runs_when_systemd_starts_it(tmp_path: Path, expression: str) -> None:
    (schedule,) = timer(tmp_path, f"OnCalendar={expression}").schedules.values()
    assert runs(schedule) == CALENDAR[expression]


@pytest.mark.parametrize(("after", "expression", "expected"), CLOCK_CHANGES)
def test_a_change_of_the_clock_means_the_same(tmp_path: Path, after: str, expression: str, expected: list[str]) -> None:
    (schedule,) = timer(tmp_path, f"OnCalendar={expression}").schedules.values()
    assert runs(schedule, after, 2) == expected


@pytest.mark.parametrize("text", TIMESPANS)
def test_lengths_of_time(tmp_path: Path, text: str) -> None:
    (schedule,) = timer(tmp_path, f"OnBootSec=1min\nOnUnitActiveSec={text}").schedules.values()
    assert schedule.every_s == TIMESPANS[text]


@pytest.mark.parametrize(
    "expression", ["*-*-* 10:00:00.25", "2027-*-* 12:00", "tomorrow", "25:00", "*-02-30", "2020-01-01"]
)
def test_what_cannot_be_said_stays_as_a_comment(tmp_path: Path, expression: str) -> None:
    found = timer(tmp_path, f"OnCalendar={expression}")
    assert not found.schedules
    assert "# backup.timer\n# is not taken over: " in found.text


def test_what_is_late_waits_or_is_delayed_does_so_here(tmp_path: Path) -> None:
    one = timer(tmp_path, "OnCalendar=Mon 9:00\nOnCalendar=Fri 17:00\nPersistent=true\nRandomizedDelaySec=6000")
    schedule = one.schedules["backup"]
    assert runs(schedule) == ["2026-10-30 17:00:00", "2026-11-02 09:00:00", "2026-11-06 17:00:00"]
    assert (schedule.catch_up, schedule.jitter_ms) == (CatchUpBody(window_s=30 * 86_400), 6_000_000)
    assert timer(tmp_path, "OnCalendar=daily").schedules["backup"].catch_up == CatchUpBody(policy="none")


def test_an_empty_value_takes_back_what_stood_before(tmp_path: Path) -> None:
    text = """\
# /usr/lib/systemd/system/backup.timer
[Timer]
OnCalendar=daily
# /etc/systemd/system/backup.timer.d/override.conf
[Timer]
OnCalendar=
OnCalendar=Sun 04:00
# /usr/lib/systemd/system/backup.service
"""
    assert runs(imported(tmp_path, text + SERVICE).schedules["backup"], count=1) == ["2026-11-01 04:00:00"]


def test_a_command_gets_its_words_and_variables_as_there(tmp_path: Path) -> None:
    service = r"""
[Service]
Environment="GREETING=good morning" LEVEL=3
Environment=LIST='a b'
ExecStart=-/usr/bin/say "two words" 'it\x27s' ${GREETING}! $LIST $$HOME 100%% \
  last
User=backup
UMask=0027
WorkingDirectory=/srv
TimeoutStartSec=10min
Type=oneshot
"""
    command = timer(tmp_path, "OnCalendar=daily", service.replace("=-/", "=/")).schedules["backup"].command
    assert command is not None
    said = ("/usr/bin/say", "two words", "it's", "good morning!", "a", "b", "$HOME", "100%", "last")
    assert command.argv == said
    assert command.env == {"GREETING": "good morning", "LEVEL": "3", "LIST": "a b"}
    assert (command.user, command.umask, command.cwd, command.timeout_ms) == ("backup", "027", "/srv", 600_000)
    may_fail = timer(tmp_path, "OnCalendar=daily", service).schedules["backup"].command
    assert may_fail is not None
    assert may_fail.argv[:2] == ("/bin/sh", "-ec")
    assert may_fail.argv[2].endswith(" last || :")


def test_a_variable_alone_becomes_the_words_that_systemd_makes_of_it(tmp_path: Path) -> None:
    # The example of systemd.service(5); systemd 252 drops the quotes of ONE where it reads Environment=.
    service = """[Service]\nEnvironment=ONE='one' "TWO='two two' too" THREE=\nExecStart=/bin/echo %s\n"""
    plain = timer(tmp_path, "OnCalendar=daily", service % "$ONE $TWO $THREE").schedules["backup"].command
    braced = timer(tmp_path, "OnCalendar=daily", service % "${ONE} ${TWO} ${THREE}").schedules["backup"].command
    assert plain is not None
    assert braced is not None
    assert plain.argv == ("/bin/echo", "one", "two two", "too")
    assert braced.argv == ("/bin/echo", "one", "'two two' too", "")


def test_several_commands_run_one_after_the_other(tmp_path: Path) -> None:
    lines = "ExecStartPre=/bin/a 'x y'\nExecStart=/bin/b\nExecStart=/bin/c ; /bin/d\nExecStartPost=/bin/e\n"
    command = timer(tmp_path, "OnCalendar=daily", f"[Service]\nType=oneshot\n{lines}").schedules["backup"].command
    assert command is not None
    assert command.argv == ("/bin/sh", "-ec", "/bin/a 'x y'; /bin/b; /bin/c; /bin/d; /bin/e")


@pytest.mark.parametrize("end", ["\\;", "';'", '";"'])
def test_a_semicolon_in_quotes_belongs_to_the_command(tmp_path: Path, end: str) -> None:
    line = f"[Service]\nExecStart=/usr/bin/find /tmp -exec rm {{}} {end}\n"
    command = timer(tmp_path, "OnCalendar=daily", line).schedules["backup"].command
    assert command is not None
    assert command.argv == ("/usr/bin/find", "/tmp", "-exec", "rm", "{}", ";")


@pytest.mark.parametrize(
    ("more_timer", "more_service", "why"),
    [
        ("", "EnvironmentFile=/etc/default/backup", "EnvironmentFile=/etc/default/backup"),
        ("", "ExecStopPost=/bin/clean", "ExecStopPost"),
        ("", "PassEnvironment=DB_URL", "PassEnvironment=DB_URL"),
        ("", "Group=adm", "Group=adm"),
        ("", "ExecStart=/bin/x ${ELSEWHERE}", "$ELSEWHERE"),
        ("", "User=backup\nExecStartPre=+/bin/mkdir /run/backup", "runs as root there"),
        ("", "[Unit]\nConditionPathExists=/srv/primary", "ConditionPathExists=/srv/primary"),
        ("OnUnitInactiveSec=1h", "", "from the end of a run"),
    ],
)
def test_what_would_run_otherwise_is_a_comment_that_can_be_taken_up(
    tmp_path: Path, more_timer: str, more_service: str, why: str
) -> None:
    found = timer(tmp_path, f"OnCalendar=daily\n{more_timer}", SERVICE + more_service)
    assert not found.schedules
    assert why in found.comments()
    text = found.text.partition("take the # away:\n")[2]
    (tmp_path / "again").write_text(text)
    assert text.startswith("# [[schedule]]\n")


def test_an_instance_of_a_template_knows_its_name(tmp_path: Path) -> None:
    text = "# /lib/systemd/system/dump@.timer\n[Timer]\nOnCalendar=daily\n# /lib/systemd/system/dump@.service\n[Service]\nExecStart=/bin/dump %i %I\n"
    assert "it is a template" in imported(tmp_path, text).comments()
    (schedule,) = imported(tmp_path, text.replace("dump@.timer", "dump@15-main.timer")).schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv == ("/bin/dump", "15-main", "15/main")


@pytest.mark.parametrize("line", ["ExecStart=", "ExecStart=;", "ExecStart='a", "ExecStopPost=/bin/x"])
def test_a_service_that_starts_nothing_is_said(tmp_path: Path, line: str) -> None:
    found = timer(tmp_path, "OnCalendar=daily", f"[Service]\n{line}\n")
    assert not found.schedules
    assert "# backup.timer\n# is not taken over: " in found.text


def test_a_timer_without_its_service_says_what_to_give(tmp_path: Path) -> None:
    text = "# /etc/systemd/system/a.timer\n[Timer]\nOnCalendar=daily\nUnit=b.service\n"
    assert "systemctl cat a.timer b.service" in imported(tmp_path, text).comments()
