"""Edits a schedule with `once`, and counts the payments by the local dates that its jobs receive."""

import json
from datetime import UTC, datetime

import pytest

import fencepost
from fencepost.runner.ids import format_timestamp
from fencepost.runner.planning.due_schedules import next_fire_time_of
from tests.support.bank import Bank
from tests.support.deployments import advised_keys, hourly
from tests.support.item_commands import command_of
from tests.support.occurrences import hour_of

DAILY, MONTHLY = {"id": "payout", "per": "day"}, {"id": "payout", "per": "month"}
EARLY, LATE = "0 6 * * *", "0 18 * * *"
FROM_THE_6TH = {"start": "2026-01-06T00:00:00Z"}


def payment(cron, once=DAILY, name="tick", **settings):
    keys = {"cron": cron, "once": once, "required": True} | settings
    return hourly(name, "pay", **{key: value for key, value in keys.items() if value is not None})


@pytest.fixture
def bank(tmp_path):
    return Bank(tmp_path)


def begin(bank, time, *entries):
    bank.deploy(file=entries)
    bank.run_until(time)


def outstanding(bank):
    """Return the time and reason of each outstanding item."""
    rows = json.loads(bank.cli("runs --outstanding --json"))
    return [(row["scheduled_for"][5:16], row["reason"]) for row in rows]


def omitted(*numbers):
    return [(f"{day}T06:00", "period_omitted") for day in days(*numbers)]


def run_all_items(bank):
    for each in bank.outstanding():
        bank.paste(f"`{command_of(each)}`")


def days(*numbers):
    return [f"01-{day:02}" for day in numbers]


# Periods without a run


def test_a_later_start_names_every_day_and_makes_each_outstanding_from_its_former_time(bank):
    begin(bank, "01-02T12:00", payment(EARLY))
    delayed = payment(EARLY, **FROM_THE_6TH)
    assert "2026-01-03 to 2026-01-05" in bank.refused(file=[delayed], options="--strict")
    assert "2026-01-03 to 2026-01-05" in bank.deploy(file=[delayed])
    assert format_timestamp(next_fire_time_of(bank.row("tick")).next_ms).startswith("2026-01-03T06:00")
    bank.run_until("01-03T05:59")
    assert outstanding(bank) == []
    bank.run_until("01-03T06:00")
    assert outstanding(bank) == [("01-03T06:00", "period_omitted")]
    assert bank.run_until("01-06T12:00") == days(1, 2, 6)
    run_all_items(bank)
    assert (sorted(bank.dates), outstanding(bank)) == (days(*range(1, 7)), [])


@pytest.mark.parametrize("once", [DAILY, None])
def test_a_start_that_leaves_out_more_days_than_can_be_recorded_is_refused(bank, once):
    begin(bank, "01-02T12:00", payment(EARLY, once))
    too_late = payment(EARLY, once, start="2026-04-14T00:00:00Z")
    assert "those from 2026-04-13 on get neither a run nor an outstanding item" in bank.refused(file=[too_late])
    bank.deploy(file=[too_late | {"exclude": ["2026-04-13"]}])
    bank.advance(hour_of("2026-04-14T00:00Z"))
    assert len(json.loads(bank.cli("runs --outstanding --json --limit 200"))) == 100


@pytest.mark.parametrize("step", ["daily", "in_one_plan"])
def test_each_of_several_later_starts_makes_its_own_days_outstanding(bank, step):
    begin(bank, "01-02T12:00", payment(EARLY))
    for first, start in [(3, 5), (5, 7), (7, 9)]:
        warning = bank.deploy(file=[payment(EARLY, start=f"2026-01-0{start}T00:00:00Z")])
        assert f"becomes outstanding, the first at 2026-01-0{first}T06:00" in warning
    if step == "daily":
        bank.run_until("01-05T06:00")
        assert sorted(outstanding(bank)) == omitted(3, 4, 5)
    bank.advance(hour_of("2026-01-08T12:00Z"))
    assert sorted(outstanding(bank)) == omitted(*range(3, 9))
    run_all_items(bank)
    assert (sorted(bank.dates), outstanding(bank)) == (days(*range(1, 9)), [])


@pytest.mark.parametrize(
    ("later", "items"),
    [
        (payment(EARLY, start="2026-01-05T00:00:00Z"), omitted(3, 4)),
        (payment(EARLY, start="2026-01-08T00:00:00Z", exclude=["2026-01-03"]), omitted(4, 5, 6, 7)),
    ],
)
def test_a_third_edit_reviews_all_omitted_days(bank, later, items):
    begin(bank, "01-02T12:00", payment(EARLY))
    for entry in (payment(EARLY, **FROM_THE_6TH), payment(EARLY, start="2026-01-08T00:00:00Z"), later):
        bank.deploy(file=[entry])
    bank.run_until("01-09T12:00")
    assert outstanding(bank) == items


def test_two_omitted_days_that_become_one_week_leave_one_item(bank):
    begin(bank, "01-04T12:00", payment(EARLY))  # a Sunday
    weekly = payment("0 6 * * 1", {"id": "payout", "per": "week"}, start="2026-01-12T00:00:00Z")
    for entry in (payment(EARLY, **FROM_THE_6TH), payment(EARLY, start="2026-01-08T00:00:00Z"), weekly):
        bank.deploy(file=[entry])
    bank.run_until("01-11T12:00")
    assert outstanding(bank) == [("01-05T06:00", "period_omitted")]


def test_an_owner_records_the_day_although_its_schedule_has_nothing_due():
    client = fencepost.testing.Client(now=datetime(2026, 1, 5, tzinfo=UTC))
    fencepost.task("pay-after-start")(lambda: None)
    keys = {"task": "pay-after-start", "cron": EARLY, "once": DAILY, "required": True}
    client.put_schedule("shop/pay", **keys)
    client.put_schedule("shop/pay", **keys, start="2026-02-01T00:00:00Z")
    client.advance(7 * 3_600)
    assert [run.reason for run in client.runs(outstanding=True)] == ["period_omitted"]


def test_a_move_to_a_time_that_has_passed_pays_at_the_former_time(bank):
    begin(bank, "01-02T12:00", payment(LATE))
    bank.deploy(file=[payment(EARLY)], options="--strict")
    assert (bank.run_until("01-03T12:00"), outstanding(bank)) == (days(1, 2, 3), [])


@pytest.mark.parametrize("change", [{"once": {"id": "other", "per": "day"}}, {"command": {"argv": ["fixed"]}}])
def test_the_day_is_outstanding_whatever_else_the_edit_changes(bank, change):
    begin(bank, "01-02T12:00", payment(EARLY))
    bank.deploy(file=[payment(EARLY, **FROM_THE_6TH) | change])
    bank.run_until("01-04T12:00")
    assert outstanding(bank) == omitted(3, 4)


def test_a_schedule_that_takes_over_an_id_keeps_the_former_time_for_its_day(bank):
    begin(bank, "01-02T12:00", payment(LATE, name="tick"))
    bank.deploy(file=[payment(EARLY, name="new", command={"argv": ["v2"]})])
    bank.advance(hour_of("2026-01-02T18:00Z"), work=True)
    assert (sorted(bank.dates), outstanding(bank)) == (days(1, 2), [])


@pytest.mark.parametrize(
    ("option", "items"), [("", []), ("--param dry_run=true --period 2026-01-02", [("01-02T18:00", "period_omitted")])]
)
def test_only_a_run_with_the_schedules_own_parameters_closes_the_day(bank, option, items):
    params = {"params": {"dry_run": {"default": False}}, "idempotent": True}  # so that only `once` counts the run
    begin(bank, "01-02T12:00", payment(LATE, **params))
    bank.cli(f"trigger demo/tick {option}")
    bank.drain()
    output = bank.deploy(file=[payment(LATE, start="2026-01-03T00:00:00Z", **params)])
    assert ("warnings" in output) == bool(items)
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), items)


@pytest.mark.parametrize(
    ("later", "paid", "items"),
    [
        (payment("0 8 * * *"), days(1, 2, 3), []),
        (payment(EARLY, exclude=["2026-01-03"], **FROM_THE_6TH), days(1, 2), []),
        (payment(EARLY, keep=5, **FROM_THE_6TH), days(1, 2), [("01-03T06:00", "period_omitted")]),
        (payment(EARLY, once=None, **FROM_THE_6TH), days(1, 2), [("01-03T06:00", "period_omitted")]),
        ("disable demo/tick", days(1, 2), []),
        ("delete demo/tick", days(1, 2), []),
    ],
)
def test_what_follows_the_edit_decides_whether_the_day_is_outstanding(bank, later, paid, items):
    begin(bank, "01-02T12:00", payment(EARLY))
    bank.deploy(file=[payment(EARLY, **FROM_THE_6TH)])
    if isinstance(later, str):
        bank.cli(later)
    else:
        bank.deploy(file=[later])
    bank.advance(hour_of("2026-01-03T08:00Z"), work=True)
    if later == "disable demo/tick":
        bank.cli("enable demo/tick")
        bank.advance(hour_of("2026-01-03T09:00Z"), work=True)
    assert (sorted(bank.dates), outstanding(bank)) == (paid, items)


@pytest.mark.parametrize(
    "edited",
    [
        payment("0 6 * * 1-5"),
        payment("0 6 * * 1-5", start="2026-01-05T00:00:00Z"),
        payment(EARLY, exclude=["2026-01-03..2026-01-10"]),
        payment(EARLY, end="2026-01-04T00:00:00Z"),
        payment("0 6 20 * *", MONTHLY, start="2026-02-01T00:00:00Z"),
    ],
)
def test_days_that_the_definition_omits_on_purpose_are_not_reported(bank, edited):
    begin(bank, "01-02T12:00", payment(EARLY))  # a Friday
    assert "no run is left" not in bank.deploy(file=[edited])
    bank.advance(hour_of("2026-01-03T06:00Z"), hour_of("2026-01-04T06:00Z"), work=True)
    assert outstanding(bank) == []


@pytest.mark.parametrize("name", ["tick", "new"])
def test_a_month_that_a_daily_period_does_not_protect_is_named_in_one_warning(bank, name):
    begin(bank, "01-02T12:00", payment("0 6 25 * *"))
    edited = payment("0 6 25 * *", name=name, command={"argv": ["v2"]}, start="2026-02-01T00:00:00Z")
    warning = bank.deploy(file=[edited])
    assert warning.count("removes its runs of 2026-01-25") == 1
    bank.advance(hour_of("2026-01-26T00:00Z"))
    assert [reason for _, reason in outstanding(bank)] == ["period_omitted"]


@pytest.mark.parametrize("option", ["", "--param dry_run=true"])
def test_without_once_no_manual_run_excuses_a_start_that_drops_a_month(bank, option):
    settings = {"idempotent": False, "params": {"dry_run": {"default": False}}}
    begin(bank, "01-02T12:00", payment("0 6 25 * *", None, **settings))
    bank.paste(f"`fencepost trigger demo/tick {option}`")
    warning = bank.deploy(file=[payment("0 6 25 * *", None, start="2026-02-01T00:00:00Z", **settings)])
    assert "removes its runs of 2026-01-25" in warning


def test_work_that_is_not_required_gets_only_the_warning(bank):
    begin(bank, "01-02T12:00", payment(EARLY, required=False))
    assert "2026-01-03 to 2026-01-05" in bank.deploy(file=[payment(EARLY, required=False, **FROM_THE_6TH)])
    assert (bank.run_until("01-06T12:00"), outstanding(bank)) == (days(1, 2, 6), [])


def test_a_dependants_day_is_outstanding_when_only_its_upstream_is_edited(bank):
    dependant = hourly("pay", after="tick", once=DAILY, required=True)
    begin(bank, "01-02T12:00", hourly("tick", cron=EARLY, required=False), dependant)
    assert "2026-01-03 to 2026-01-05" in bank.deploy(
        file=[hourly("tick", cron=EARLY, required=False, **FROM_THE_6TH)], options="--force"
    )
    bank.run_until("01-03T12:00")
    bank.paste(bank.offers())
    assert (sorted(bank.dates), outstanding(bank)) == (days(1, 1, 2, 2, 3, 3), [])


@pytest.mark.parametrize("program", ["load", "other"])
def test_a_dependant_keeps_its_day_when_its_upstream_is_replaced(bank, program):
    settings = {"once": DAILY, "required": True}
    begin(
        bank, "01-02T12:00", hourly("tick", "load", cron=LATE, required=False), hourly("pay", after="tick", **settings)
    )
    edited = [hourly("new", program, cron=EARLY, required=False), hourly("pay", after="new", **settings)]
    if program == "other":
        assert "apply it just after 2026-01-02T18:00:00Z" in bank.refused(file=edited)
        bank.run_until("01-02T18:01")
    bank.deploy(file=edited)
    bank.advance(hour_of("2026-01-02T18:00Z" if program == "load" else "2026-01-02T19:00Z"), work=True)
    assert (sorted(bank.dates), outstanding(bank)) == (days(1, 1, 2, 2), [])


def test_a_new_time_in_lost_history_is_restored_instead(bank):
    begin(bank, "01-02T00:00", payment(LATE))
    bank.restore(hour_of("2026-01-02T10:00Z"))
    bank.cli("unfreeze")
    bank.deploy(file=[payment(EARLY)])
    bank.advance(hour_of("2026-01-02T18:00Z"), work=True)
    assert (bank.run_until("01-03T12:00"), outstanding(bank)) == (days(1, 3), [("01-02T18:00", "restored")])


# Beside the checks of schedules without `once`


@pytest.mark.parametrize("settings", [{}, {"idempotent": False}])
def test_a_day_that_is_done_gets_a_note_that_strict_accepts(bank, settings):
    begin(bank, "01-02T12:00", payment(EARLY, **settings))
    bank.deploy(file=[payment(LATE, **settings)], options="--strict")
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), [])


def test_a_day_that_a_manual_run_has_done_may_lose_its_time(bank):
    begin(bank, "01-02T12:00", payment(LATE))
    bank.cli("trigger demo/tick")
    bank.drain()
    bank.deploy(file=[payment(EARLY)], options="--strict")
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), [])


@pytest.mark.parametrize("once", [None, DAILY])
def test_removing_the_once_that_prevents_a_repeat_brings_the_caution_back(bank, once):
    begin(bank, "01-02T12:00", payment("0 6 1 * *", MONTHLY))
    bank.deploy(file=[payment("0 6 15 * *", MONTHLY)], options="--immediately")
    refusal = bank.refused(file=[payment("0 6 15 * *", once)], options="--strict")
    bank.deploy(file=[payment("0 6 15 * *", once) | advised_keys(refusal)], options="--strict")
    assert (bank.run_until("02-16T00:00"), outstanding(bank)) == (["01-01", "02-15"], [])


def test_once_can_be_removed_or_renamed_without_a_caution_otherwise(bank):
    begin(bank, "01-02T12:00", payment(EARLY))
    for once in ({"id": "other", "per": "day"}, None, DAILY):
        bank.deploy(file=[payment(EARLY, once)], options="--strict")
    assert (bank.run_until("01-03T12:00"), outstanding(bank)) == (days(1, 2, 3), [])


def test_a_second_edit_does_not_pay_the_month_again(bank):
    begin(bank, "01-01T07:00", payment("0 6 1 * *"))
    bank.deploy(file=[payment("0 8 1 * *")], options="--strict")
    bank.run_until("01-02T00:00")
    bank.deploy(file=[payment("0 8 15 * *")], options="--strict")
    assert (bank.run_until("01-16T00:00"), outstanding(bank)) == (days(1), [])


@pytest.mark.parametrize("is_removed_first", [False, True])
@pytest.mark.parametrize(("time", "settings"), [("03:00", {}), ("12:00", {}), ("03:00", {"idempotent": False})])
def test_a_replaced_occurrence_that_moves_to_a_later_time_stays_done(bank, is_removed_first, time, settings):
    begin(bank, "01-02T03:00", payment(EARLY, **settings))
    bank.paste("`fencepost trigger demo/tick`")
    bank.run_until(f"01-02T{time}")
    if is_removed_first:
        bank.deploy(file=[payment(EARLY, None, **settings)], options="--strict")
    bank.deploy(file=[payment(LATE, None, **settings)], options="--strict")
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), [])


@pytest.mark.parametrize("cron", [EARLY, LATE])
@pytest.mark.parametrize("once", [None, {"id": "other", "per": "day"}])
def test_a_replaced_occurrence_stays_done_if_its_schedule_is_removed_and_returns_without_that_once(bank, cron, once):
    begin(bank, "01-02T03:00", payment(EARLY))
    bank.paste("`fencepost trigger demo/tick`")
    bank.cli("delete demo/tick")
    bank.deploy(file=[payment(cron, once)])
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), [])


def test_a_trigger_that_still_waits_when_once_is_removed_replaces_its_occurrence(bank):
    begin(bank, "01-02T05:59", payment(EARLY))
    bank.cli("trigger demo/tick")
    bank.deploy(file=[payment(LATE, None)])
    bank.drain()
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), [])


@pytest.mark.parametrize("once", [None, DAILY])
def test_a_replaced_month_does_not_settle_the_days_of_a_daily_trigger(bank, once):
    begin(bank, "01-02T03:00", payment("0 6 25 * *", MONTHLY))
    bank.paste("`fencepost trigger demo/tick`")
    bank.run_until("01-02T12:00")
    bank.deploy(file=[payment(EARLY, once)])
    assert (bank.run_until("01-04T12:00"), outstanding(bank)) == (days(2, 3, 4), [])


@pytest.mark.parametrize("is_removed_first", [False, True])
@pytest.mark.parametrize("settings", [{}, {"idempotent": False}])
def test_a_replaced_occurrence_that_moves_into_the_past_without_once_stays_done(bank, is_removed_first, settings):
    begin(bank, "01-02T03:00", payment(EARLY, **settings))
    bank.paste("`fencepost trigger demo/tick`")
    if is_removed_first:
        bank.deploy(file=[payment(EARLY, None, **settings)], options="--strict")
    bank.deploy(file=[payment("0 1 * * *", None, **settings)], options="--strict")
    bank.cli("backfill demo/tick --from 2026-01-02T01:00:00Z --to 2026-01-02T01:00:00Z --include-skipped")
    assert (bank.run_until("01-03T12:00"), outstanding(bank)) == (days(1, 2, 3), [])


@pytest.mark.parametrize("settings", [{}, {"idempotent": False}])
def test_strict_accepts_the_start_that_keeps_a_replaced_occurrence_done_and_no_later_one(bank, settings):
    begin(bank, "01-02T03:00", payment(EARLY, **settings))
    bank.paste("`fencepost trigger demo/tick`")
    bank.refused(file=[payment(LATE, None, start="2026-01-04T00:00:00Z", **settings)], options="--strict")
    bank.deploy(file=[payment(LATE, None, start="2026-01-03T00:00:00Z", **settings)], options="--strict")
    assert (bank.run_until("01-03T20:00"), outstanding(bank)) == (days(1, 2, 3), [])


def test_a_free_day_in_a_month_that_is_paid_is_still_a_repeat(bank):
    begin(bank, "01-03T00:00", payment("0 6 2 * *", idempotent=False))
    bank.deploy(file=[payment("0 6 4 * *", idempotent=False)])
    assert bank.run_until("01-05T00:00") == days(2)
    assert outstanding(bank) == []


def test_a_free_day_in_a_month_that_was_paid_by_a_monthly_run_needs_an_override(bank):
    begin(bank, "01-03T00:00", payment("0 6 2 * *", idempotent=False))
    bank.deploy(file=[payment("0 6 4 * *", idempotent=False)])
    bank.run_until("01-04T12:00")
    bank.deploy(file=[payment(EARLY, idempotent=False)])
    bank.cli("backfill demo/tick --from 2026-01-04T06:00:00Z --to 2026-01-04T06:00:00Z --include-skipped")
    assert bank.run_until("01-04T13:00") == days(2)


def test_the_advice_on_a_free_day_after_a_change_of_zone_also_runs_the_dependants(bank):
    report = hourly("report", after="tick", required=True)
    begin(bank, "01-02T13:00", payment(EARLY), report)
    bank.deploy(file=[payment(EARLY, timezone="Pacific/Auckland"), report])
    bank.run_until("01-02T18:00")
    bank.paste(bank.cli("runs --outstanding"))
    assert (sorted(bank.dates), outstanding(bank)) == (days(1, 1, 2, 2, 3, 3), [])


@pytest.mark.parametrize("settings", [{}, {"idempotent": False}])
def test_a_move_after_a_failure_adds_neither_a_run_nor_a_second_item(bank, settings):
    begin(bank, "01-02T05:00", payment(EARLY, **settings))
    bank.advance(hour_of("2026-01-02T06:00Z"))
    bank.finish(bank.start(), succeeded=False)
    bank.deploy(file=[payment(LATE, **settings)])
    assert (bank.run_until("01-02T20:00"), len(outstanding(bank))) == (days(1, 2), 1)


@pytest.mark.parametrize(("name", "notes"), [("tick", 0), ("new", 1)])
def test_a_schedule_that_returns_in_a_day_that_is_done_does_not_pay_it_again(bank, name, notes):
    begin(bank, "01-02T12:00", payment(EARLY))
    bank.cli("delete demo/tick")
    assert bank.deploy(file=[payment(LATE, name=name)], options="--strict").count("for 2026-01-02 is done") == notes
    bank.advance(hour_of("2026-01-02T18:00Z"), hour_of("2026-01-03T18:00Z"), work=True)
    assert (sorted(bank.dates), outstanding(bank)) == (days(1, 2, 3), [])


@pytest.mark.parametrize(
    "settings", [{"idempotent": True}, {}, {"idempotent": False}, {"idempotent": False, "once": DAILY | {"id": "r"}}]
)
def test_a_dependant_of_a_replaced_occurrence_has_its_backfill_after_a_change_of_zone(bank, settings):
    dependant = hourly("report", after="tick", required=True, **settings)
    begin(bank, "01-02T03:00", payment(LATE), dependant)
    bank.paste("`fencepost trigger demo/tick`")
    bank.deploy(file=[payment(LATE, timezone="Pacific/Auckland"), dependant])
    bank.run_until("01-03T00:00")
    assert outstanding(bank) == [("01-02T05:00", "upstream_settled")]
    bank.paste(bank.offers())
    assert (sorted(bank.dates), outstanding(bank)) == (days(1, 1, 2, 2), [])


def test_moving_back_is_accepted_if_the_dependant_has_had_its_run(bank):
    begin(bank, "01-02T12:00", payment(EARLY), hourly("report", after="tick", required=True))
    for cron, expect in [(LATE, "2d"), (EARLY, "3d")]:
        bank.deploy(file=[payment(cron), hourly("report", after="tick", required=True, expect=expect)])
    assert (bank.run_until("01-03T12:00"), outstanding(bank)) == (days(1, 1, 2, 2, 3, 3), [])


# Skip ranges


@pytest.mark.parametrize("has_dependant", [False, True])
def test_an_early_run_settles_its_day_of_a_longer_outage(bank, has_dependant):
    others = [hourly("report", after="tick", required=True)] if has_dependant else []
    begin(bank, "01-02T03:00", payment(EARLY), *others)
    bank.paste("`fencepost trigger demo/tick`")
    bank.advance(hour_of("2026-01-06T03:00Z"))
    items = [(each["schedule"], each["at"][5:10], each["count"]) for each in bank.outstanding()]
    assert [each[1:] for each in items if each[0] == "tick"] == [("01-03", 3)]
    assert (("01-02T06:00", "upstream_settled") in outstanding(bank)) == has_dependant
    for command in {command_of(each): None for each in bank.outstanding() if command_of(each)}:
        bank.paste(f"`{command}`")
    assert (sorted(bank.dates), outstanding(bank)) == (sorted(days(1, 2, 3, 4, 5) * (1 + len(others))), [])


@pytest.mark.parametrize("is_moved", [False, True])
def test_a_late_run_settles_the_last_day_of_a_longer_outage(bank, is_moved):
    begin(bank, "01-01T12:00", payment(EARLY))
    bank.advance(hour_of("2026-01-04T12:00Z"))
    if is_moved:
        bank.deploy(file=[payment(LATE)], options="--immediately")
    else:
        bank.paste("`fencepost trigger demo/tick --force --because urgent`")
    assert bank.run_until("01-04T20:00") == days(1, 4)
    assert [(each["at"][5:10], each["count"]) for each in bank.outstanding()] == [("01-02", 2)]


@pytest.mark.parametrize("once", [DAILY, None])
def test_an_early_run_settles_its_day_of_the_longest_range_that_a_plan_has(bank, once):
    settings = {"catch_up": {"policy": "none", "window": "30d"}}
    begin(bank, "01-02T03:00", payment(EARLY, **settings))
    bank.paste("`fencepost trigger demo/tick`")
    bank.advance(hour_of("2026-05-10T02:00Z"))
    bank.deploy(file=[payment(EARLY, once, **settings)])
    items = bank.outstanding()
    for each in items:
        bank.paste(f"`{command_of(each)}`")
    assert (bank.dates.count("01-02"), items[0]["at"][5:10], sum(each["count"] for each in items)) == (1, "01-03", 127)


def test_an_early_run_settles_its_day_of_an_outage_under_shift(bank):
    settings = {"shift": {"to": "next"}, "exclude": ["2026-01-04"]}
    begin(bank, "01-02T03:00", payment(EARLY, **settings))
    bank.paste("`fencepost trigger demo/tick`")
    bank.advance(hour_of("2026-01-08T03:00Z"))
    assert sorted(at[:5] for at, _ in outstanding(bank)) == days(3, 4, 5, 6, 7)


@pytest.mark.parametrize("is_finished", [True, False])
def test_a_restore_skips_the_run_that_waited_behind_its_periods_holder(bank, is_finished):
    begin(bank, "01-10T12:00", payment("0 9 25 * *", MONTHLY, overlap="queue_all") | {"idempotent": True})
    for _ in range(2):
        bank.cli("trigger demo/tick")
    attempt = bank.start()
    if is_finished:
        bank.finish(attempt)
    bank.restore(hour_of("2026-01-10T13:00Z"))
    waited, holder = sorted(json.loads(bank.cli("runs --json")), key=lambda each: each["run_id"] == attempt[0])
    assert (waited["state"], holder["state"]) == ("Skipped", "Succeeded" if is_finished else "Unknown")
    assert bank.run_until("01-26T12:00") == ["01-10"]
    assert waited["run_id"] not in bank.cli("runs --outstanding")
    assert "its period of `once` is held" in bank.cli(f"rerun {waited['run_id']} --force")


def test_a_restore_leaves_both_waiting_runs_of_a_free_period_unknown(bank):
    begin(bank, "01-10T12:00", payment("0 9 25 * *", MONTHLY, overlap="queue_all"))
    for _ in range(2):
        bank.cli("trigger demo/tick")
    bank.restore(hour_of("2026-01-10T13:00Z"))
    assert [each["state"] for each in json.loads(bank.cli("runs --json"))] == ["Unknown", "Unknown"]
