"""Pastes what an edit prints, and counts the payments by the local dates that the jobs receive."""

import re

import pytest

from tests.support.bank import Bank
from tests.support.deployments import advised_keys, hourly
from tests.support.occurrences import hour_of

BERLIN, NEW_YORK, TOKYO = "Europe/Berlin", "America/New_York", "Asia/Tokyo"


def payment(cron=None, zone="UTC", **settings):
    trigger = {} if cron is None else {"cron": cron}
    return hourly("tick", "pay", **{"timezone": zone, "idempotent": False, "required": True} | trigger | settings)


def daily_from(origin, **settings):
    return payment(every="24h", origin=f"2026-{origin}:00Z", **settings)


@pytest.fixture
def bank(tmp_path):
    return Bank(tmp_path)


def edit(bank, old, time, new):
    """Run `old` until a time, and return what the apply of `new` prints. `--strict` must refuse it."""
    bank.deploy(file=[old])
    bank.run_until(time)
    bank.refused(file=[new], options="--strict")
    return bank.deploy(file=[new])


def refusal(bank, old, time, new):
    """Run `old` until a time, and return why a plain apply of `new` is refused."""
    bank.deploy(file=[old])
    bank.run_until(time)
    return bank.refused(file=[new])


def run_omitted_day(bank, time):
    """Run until a time by which a left-out day is outstanding, and then follow its alert."""
    bank.run_until(time)
    bank.paste(bank.alert())


def days(first, last):
    return [f"01-{day:02}" for day in range(first, last + 1)]


def test_a_move_to_the_28th_in_the_week_of_the_next_1st_pays_the_month_once(bank):
    bank.deploy(file=[payment("0 9 1 * *")])
    bank.run_until("01-26T12:00")
    bank.deploy(file=[payment("0 9 28 * *")], options="--strict")
    assert (bank.run_until("03-01T12:00"), bank.outstanding()) == (["01-01", "02-28"], [])


def test_a_move_to_the_1st_in_that_week_loses_no_month(bank):
    bank.paste(edit(bank, payment("0 9 28 * *"), "02-24T12:00", payment("0 9 1 * *")))
    assert (bank.run_until("03-01T12:00"), bank.outstanding()) == (["01-28", "02-01", "03-01"], [])


def test_two_months_in_one_week_are_both_paid(bank):
    warning = edit(bank, payment("0 9 28 * *"), "01-29T12:00", payment("0 9 1 * *"))
    assert "start" not in warning
    assert (bank.run_until("02-01T12:00"), bank.outstanding()) == (["01-28", "02-01"], [])


@pytest.mark.parametrize("time", ["01-03T03:00", "01-03T12:00", "01-04T01:00"])
def test_the_same_instant_with_an_earlier_date_is_a_repeat(bank, time):
    moved = payment("0 21 * * *", NEW_YORK)
    message = refusal(bank, payment("0 2 * * *"), time, moved)
    bank.deploy(file=[moved | advised_keys(message)], options="--strict")
    assert (bank.run_until("01-06T03:00"), bank.outstanding()) == (days(1, 5), [])


@pytest.mark.parametrize("time", ["01-03T12:00", "01-02T23:30"])
def test_the_same_instant_with_a_later_date_is_a_gap(bank, time):
    edit(bank, payment("0 23 * * *"), time, payment("0 0 * * *", BERLIN))
    run_omitted_day(bank, "01-03T23:30")
    assert (bank.run_until("01-04T23:30"), bank.outstanding()) == (days(1, 5), [])


def test_a_date_that_has_passed_in_the_new_zone_becomes_outstanding(bank):
    warning = edit(bank, payment("0 20 * * *"), "01-03T16:00", payment("0 5 * * *", TOKYO))
    assert "no run is left for 2026-01-03" in warning
    bank.paste(warning)
    run_omitted_day(bank, "01-03T21:00")
    assert sorted(bank.run_until("01-04T21:00")) == days(1, 5)


@pytest.mark.parametrize("adviser", ["apply", "alert"])
def test_the_skip_of_the_next_local_month_is_made_up(bank, adviser):
    warning = edit(bank, payment("@monthly"), "02-15T12:00", payment("@monthly", BERLIN))
    assert "start" not in warning
    assert bank.run_until("03-01T12:00") == ["02-01"]
    assert "local date 2026-03-01" in bank.alert()
    bank.paste(warning if adviser == "apply" else bank.alert())
    assert (bank.run_until("04-01T12:00"), bank.outstanding()) == (["02-01", "03-01", "04-01"], [])


def test_a_gap_in_only_one_zones_dates_gets_no_backfill(bank):
    warning = edit(bank, payment("@monthly"), "02-15T12:00", payment("@monthly", NEW_YORK))
    assert "such as in UTC" in warning
    bank.paste(warning)
    assert (bank.run_until("03-01T12:00"), bank.outstanding()) == (["02-01", "03-01"], [])


def test_a_change_of_zone_that_keeps_every_date_gets_no_warning(bank):
    bank.deploy(file=[payment("0 9 * * *")])
    bank.run_until("01-02T12:00")
    bank.deploy(file=[payment("0 9 * * *", BERLIN)], options="--strict")
    assert bank.run_until("01-04T12:00") == days(1, 4)


@pytest.mark.parametrize("cron", ["0 9 * * *", "0 10 * * *"])
@pytest.mark.parametrize("settings", [{}, {"required": False}, {"idempotent": True}])
def test_a_future_start_that_drops_days_is_a_warning(bank, cron, settings):
    delayed = payment(cron, start="2026-01-05T00:00:00Z", **settings)
    warning = edit(bank, payment("0 9 * * *", **settings), "01-02T12:00", delayed)
    assert ": it no longer runs at 2026-01-03T09:00:00Z" in warning
    bank.deploy(file=[delayed], options="--strict")  # only the apply that causes it warns
    assert bank.run_until("01-05T12:00") == ["01-01", "01-02", "01-05"]


def test_a_start_warns_of_a_payment_that_runs_after_the_schedule(bank):
    payout = hourly("payout", after="tick", idempotent=False)
    load = payment("0 9 * * *", idempotent=True, required=False)
    bank.deploy(file=[load, payout])
    delayed = load | {"start": "2026-01-05T00:00:00Z"}
    assert "no run is left" in bank.refused(file=[delayed, payout], options="--strict")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (None, payment("0 9 * * *", start="2026-01-09T00:00:00Z")),
        (payment("0 9 * * *"), payment("0 9 * * *", start="2026-01-03T00:00:00Z")),
        (payment("0 9 * * *"), payment("0 15 * * *", start="2026-01-03T00:00:00Z")),
        (payment("0 9 * * mon-fri"), payment("0 15 * * mon-fri", start="2026-01-05T00:00:00Z")),
        (payment("0 9 1 * *"), payment("0 9 * * *", start="2026-02-01T00:00:00Z")),
        (payment("0 9 * * *"), payment("0 9 * * *", start="2026-01-09T00:00:00Z", idempotent=True, required=False)),
    ],
    ids=["new", "tomorrow", "avoids a repeat", "weekend", "next month", "other work"],
)
def test_a_start_that_drops_no_payment_gets_no_warning(bank, old, new):
    if old is not None:
        bank.deploy(file=[old])
        bank.run_until("01-02T12:00")  # a Friday
    bank.deploy(file=[new], options="--strict")


@pytest.mark.parametrize("origin", ["01-01T09:00", "01-04T09:00"])
def test_an_earlier_origin_loses_no_day(bank, origin):
    bank.paste(edit(bank, daily_from("01-01T17:00"), "01-03T12:00", daily_from(origin)))
    run_omitted_day(bank, "01-03T18:00")
    assert bank.run_until("01-05T12:00") == days(1, 5)


def test_a_later_origin_repeats_no_day(bank):
    message = refusal(bank, daily_from("01-01T09:00"), "01-03T12:00", daily_from("01-01T22:00"))
    bank.deploy(file=[daily_from("01-01T22:00") | advised_keys(message)], options="--strict")
    assert bank.run_until("01-05T23:00") == days(1, 5)


def test_a_later_origin_does_not_repeat_the_manual_run_that_made_up_for_an_earlier_one(bank):
    edit(bank, daily_from("01-01T13:00"), "01-03T12:00", daily_from("01-01T02:00"))
    bank.paste("`fencepost trigger demo/tick`")
    warning = bank.deploy(file=[daily_from("01-01T17:00")])
    bank.deploy(file=[daily_from("01-01T17:00") | advised_keys(warning)], options="--strict")
    assert bank.run_until("01-04T18:00") == days(1, 4)


def test_a_future_origin_that_drops_a_day_is_a_warning(bank):
    warning = edit(bank, daily_from("01-01T20:00"), "01-02T21:00", daily_from("01-04T05:00"))
    assert "it no longer runs at 2026-01-03T20:00:00Z" in warning


def test_the_origin_of_other_work_is_not_counted_by_date(bank):
    bank.deploy(file=[daily_from("01-01T09:00", idempotent=True, required=False)])
    bank.run_until("01-03T12:00")
    bank.deploy(file=[daily_from("01-01T22:00", idempotent=True, required=False)], options="--strict")


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_new_interval_that_drops_a_required_run_is_refused(bank, is_forced):
    longer = payment(every="7h")
    message = refusal(bank, payment(every="6h"), "01-01T11:30", longer)
    assert "to keep that run, apply after 2026-01-01T12:00:00Z" in message
    if is_forced:
        bank.paste(bank.deploy(file=[longer], options="--force"))
    else:
        bank.run_until("01-01T12:10")
        bank.deploy(file=[longer], options="--strict")
    assert (bank.run_until("01-01T23:00"), bank.outstanding()) == (["01-01"] * 3, [])


def test_a_new_interval_is_not_refused_if_the_work_is_not_required(bank):
    edit(bank, payment(every="6h", required=False), "01-01T11:30", payment(every="7h", required=False))


def test_a_new_interval_gets_no_advice_to_repeat_if_every_day_has_its_run(bank):
    bank.deploy(file=[payment("0 1 * * *")])
    bank.run_until("01-02T20:00")
    assert "trigger" not in bank.deploy(file=[payment(every="24h")], options="--strict")
    assert (bank.run_until("01-04T23:00"), bank.outstanding()) == (days(1, 4), [])


def test_a_date_that_is_lost_to_the_zone_of_a_new_upstream_is_refused(bank):
    load = hourly("load", cron="0 5 * * *", timezone=TOKYO, idempotent=True, required=False)
    files = [load, hourly("tick", "pay", after="load")]
    bank.deploy(file=[load, payment("0 20 * * *")])
    bank.advance(20, 24 + 16, work=True)
    assert "while the old and the new time zone have the same date" in bank.refused(file=files)
    bank.advance(24 + 20, 48 + 12, work=True)
    assert "--force" in bank.refused(file=files)
    bank.paste(bank.deploy(file=files, options="--force"))
    bank.advance(48 + 20, work=True)
    assert (len(bank.launched["tick"]), bank.outstanding()) == (4, [])


def payroll(cron, *argv, **settings):
    return payment(cron, required=False, retention="7d", command={"argv": ["pay", *argv], **settings})


JANUARY, FEBRUARY = payroll("0 9 29 1 *", "january"), payroll("0 9 26 2 *", "february")


@pytest.mark.parametrize("adviser", ["apply", "alert"])
@pytest.mark.parametrize("is_pruned", [False, True])
def test_a_name_that_is_reused_for_another_payment_gets_the_backfill(bank, adviser, is_pruned):
    warning = edit(bank, JANUARY, "01-29T10:00", FEBRUARY)
    for text in ('["pay","january"]', '["pay","february"]', "Is it a separate payment?", "may already be done"):
        assert text in warning
    if is_pruned:
        bank.prune(hour_of("2026-02-20T00:00Z"))
    assert bank.run_until("02-26T10:00") == ["01-29"]
    alert, (item,) = bank.alert(), bank.outstanding()
    assert "they differ in command.argv" in alert
    assert "january" not in alert  # a page has no arguments
    assert re.search(r"separate payment\? This work may already be done[^`]+`fencepost backfill", alert)
    assert "action" not in item
    bank.paste(warning if adviser == "apply" else alert)
    bank.paste(warning)  # it has no mark, but a second paste must still pay nothing
    assert (bank.dates, bank.outstanding()) == (["01-29", "02-26"], [])


def test_strict_asks_too_before_it_advises_a_start(bank):
    bank.deploy(file=[JANUARY])
    bank.run_until("01-29T10:00")
    assert "Is it a separate payment?" in bank.refused(file=[FEBRUARY], options="--strict")


@pytest.mark.parametrize("is_deleted", [False, True])
def test_another_task_under_the_same_name_is_named_in_the_alert(bank, is_deleted):
    fee, order = (
        {key: value for key, value in payment(f"0 {hour} * * *", call={"task": task}).items() if key != "command"}
        for hour, task in ((6, "shop.fee"), (7, "shop.order"))
    )
    bank.deploy(file=[fee])
    bank.advance(6)
    if is_deleted:
        bank.cli("delete demo/tick")
    warning = bank.deploy(file=[order])
    bank.advance(7)
    for text in (warning, bank.alert()):
        assert 'that run had call.task = "shop.fee", and this one has call.task = "shop.order"' in text


@pytest.mark.parametrize("is_pruned", [False, True])
def test_a_change_of_limits_is_no_other_work(bank, is_pruned):
    bank.deploy(file=[payroll("0 9 1 * *")])
    bank.run_until("01-01T10:00")
    bank.deploy(file=[payroll("0 9 28 * *", timeout="2h")], options="--strict")
    if is_pruned:
        bank.prune(hour_of("2026-01-20T00:00Z"))
    assert (bank.run_until("01-28T10:00"), bank.outstanding()) == (["01-01"], [])


def test_a_secret_argument_is_not_printed(bank):
    warning = edit(bank, payroll("0 9 1 * *", "--token=one"), "01-01T10:00", payroll("0 9 28 * *", "--token=two"))
    assert "they differ in command.argv" in warning
    assert "--token" not in warning
