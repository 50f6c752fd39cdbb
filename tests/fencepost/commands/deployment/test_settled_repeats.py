"""A new time pages only if a person must decide, and the apply reports what then happens. Hour 24 is the second midnight."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.owner.retention import RetentionScan, scan_expired
from fencepost.worker.protocol import Acceptance, Finish
from tests.fencepost.commands.deployment.test_retimed_payments import (
    load,
    occurrence,
    outstanding,
    paid_until,
    payment,
    payout,
    skipped_repeats,
    surplus,
)
from tests.support.deployments import Site, hourly
from tests.support.occurrences import FIXED, at

DAY = 24
ONCE = {"once": {"id": "pay", "per": "month"}}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def plain(hour, name="tick", **settings):
    return hourly(name, **{"cron": f"0 {hour} * * *"} | settings)


def monthly(day, **settings):
    return hourly("tick", **{"cron": f"0 9 {day} * *"} | settings)


def predicts_page(site, *entries):
    """Apply an edit that causes a skip, and return whether the apply warns of it instead of noting it."""
    reply = site.send(*entries)
    warns, notes = ("will skip" in str(reply.get(key)) for key in ("warnings", "definition_notes"))
    assert warns != notes, reply
    return warns


def test_moving_a_plain_daily_schedule_to_a_later_time_needs_nobody(site):
    site.deploy(file=[plain(6)])
    site.advance(6, 10, work=True)
    output = site.deploy(file=[plain(18)], options="--strict")
    assert f"note: demo/tick: it will skip {at(18)}" in output
    assert f"The next run is at {at(42)}; if you want that work done again, use `fencepost trigger`" in output
    site.advance(18, work=True)
    assert (outstanding(site), paid_until(site, 42)) == ([], [6, 42])


@pytest.mark.parametrize("required", [True, False])
def test_other_work_is_outstanding_until_it_is_triggered(site, required):
    site.send(plain(6, required=required))
    site.advance(6, work=True)
    assert predicts_page(site, plain(7, required=required, **FIXED))
    assert (paid_until(site, 8), outstanding(site)) == ([6], surplus(7))
    site.cli("trigger demo/tick")
    assert (site.drain(), outstanding(site)) == ([6, 8], [])


def test_a_later_run_of_the_period_does_not_settle_other_work(site):
    site.send(payment("6,18"))
    site.advance(6, work=True)
    assert predicts_page(site, payment("7,19", **FIXED))
    assert (paid_until(site, 20), outstanding(site)) == ([6, 19], surplus(7))


@pytest.mark.parametrize(
    ("succeeded", "required", "expected"),
    [(True, True, []), (False, True, [("tick", 6, "exit")]), (False, False, surplus(7))],
)
def test_the_skip_waits_for_an_unfinished_run(site, succeeded, required, expected):
    site.send(plain(6, required=required, retention="1m"))
    site.advance(6)
    attempt = site.start()
    assert not predicts_page(site, plain(7, required=required, retention="1m"))
    site.advance(7)
    site.prune(9)
    assert (outstanding(site), skipped_repeats(site)) == ([], surplus(7))
    site.finish(attempt, succeeded=succeeded)
    assert outstanding(site) == expected


def test_a_settled_skip_expires_with_the_history(site):
    site.send(plain(6, retention="1m"))
    site.advance(6)
    attempt = site.start()
    site.send(plain(7, retention="1m"))
    site.advance(7)
    site.finish(attempt)
    site.prune(9)
    assert skipped_repeats(site) == []


def test_the_skip_follows_the_resolution_of_a_failed_run_with_its_dependant(site):
    site.send(plain(6, "load"), payout())
    site.advance(6)
    attempt = site.start()
    site.finish(attempt, succeeded=False)
    assert not predicts_page(site, plain(7, "load"))
    site.advance(7)
    waiting = [("tick", 6, "not_succeeded")]
    assert outstanding(site) == [("load", 6, "exit"), *waiting]
    site.cli(f"resolve {attempt[0]} --done --because paid")
    assert outstanding(site) == waiting
    site.cli(f"resolve {attempt[0]} --not-needed --because 'the new time pays'")
    assert outstanding(site) == [*surplus(7, name="load"), *waiting, ("tick", 7, "not_succeeded")]
    site.cli(f"resolve {attempt[0]} --undo --because mistake")
    assert outstanding(site) == [("load", 6, "exit"), *waiting]


@pytest.mark.parametrize("is_other_work", [False, True])
def test_a_missed_run_that_is_resolved_as_done_settles_only_the_same_work(site, is_other_work):
    site.send(plain(6))
    site.advance(8)
    site.cli(f"resolve {occurrence(6)} --done --because paid")
    assert predicts_page(site, plain(9, **FIXED if is_other_work else {})) is is_other_work
    assert (paid_until(site, 10), outstanding(site)) == ([], surplus(9) * is_other_work)


@pytest.mark.parametrize("is_pruned_first", [False, True])
def test_a_success_settles_the_skip_if_it_was_still_on_record_at_the_edit(site, is_pruned_first):
    site.send(monthly(1, retention="1d"))
    site.advance(9, work=True)
    if is_pruned_first:
        site.prune(5 * DAY)
    assert predicts_page(site, monthly(20, retention="1d")) is is_pruned_first
    site.prune(6 * DAY)
    assert predicts_page(site, monthly(28, retention="1d")) is is_pruned_first
    site.advance(27 * DAY + 9, work=True)
    assert (site.drain(), outstanding(site)) == ([9], surplus(27 * DAY + 9) * is_pruned_first)


def sweep(site, hour):
    """Prune as the owner does, and return how many runs were deleted."""
    site.advance(hour)
    now_ms, retention, deleted = site.clock.now_ms, RetentionScan(60.0), 0
    retention.record_scan(scan_expired(site.db, "", now_ms, now_ms), 0.0)
    for op in retention.due_prunes(0.0, now_ms, lambda _: False):
        deleted += site.live.commit(op).detail["runs"]
    return deleted


@pytest.mark.parametrize(
    ("old", "new", "settings", "edit_day", "due_day"),
    [
        ("1 *", "20 *", {"retention": "7d"}, 14, 19),
        ("1 1,4,7,10", "1 3,6,9,12", {}, 45, 59),
        ("1 1", "1 3", {}, 45, 59),
    ],
    ids=["monthly", "quarterly", "yearly"],
)
def test_retention_keeps_the_run_that_settles_a_move_to_a_later_day(site, old, new, settings, edit_day, due_day):
    site.send(hourly("tick", cron=f"0 9 {old} *", **settings))
    site.advance(9, work=True)
    sweep(site, edit_day * DAY)
    assert not predicts_page(site, hourly("tick", cron=f"0 9 {new} *", **settings))
    site.advance(due_day * DAY + 9, work=True)
    assert (site.drain(), outstanding(site)) == ([9], [])


def test_retention_deletes_a_month_only_when_it_has_ended(site):
    site.send(monthly(1, retention="1m"))
    site.advance(9, 31 * DAY + 9, work=True)
    assert [sweep(site, hour) for hour in (40 * DAY, 58 * DAY + 23, 59 * DAY + 1)] == [1, 0, 1]


@pytest.mark.parametrize("settings", [{"idempotent": True}, ONCE, {"cron": "0 9 * * thu"}], ids=str)
def test_other_schedules_keep_no_history_beyond_their_retention(site, settings):
    site.send(monthly(1, retention="1d", **settings))
    site.advance(9, work=True)
    assert sweep(site, 3 * DAY) == 1


@pytest.mark.parametrize(("zone", "hour", "is_next_date"), [("Etc/GMT-12", 1, True), ("Etc/GMT-2", 15, False)])
def test_a_change_of_zone_is_judged_by_the_local_dates(site, zone, hour, is_next_date):
    """Both new times are 13:00 in UTC."""
    site.send(plain(6))
    site.advance(6, work=True)
    assert predicts_page(site, plain(hour, timezone=zone)) is is_next_date
    assert (paid_until(site, 14), outstanding(site)) == ([6], surplus(13) * is_next_date)


def test_a_dependant_that_has_not_followed_the_earlier_run_is_not_lost(site):
    site.send(plain(6, "load"), payment(18))
    site.advance(6, 6.5, work=True)
    assert predicts_page(site, plain(7, "load"), payout())
    assert (paid_until(site, 8), outstanding(site)) == ([], [*surplus(7, name="load"), ("tick", 7, "not_succeeded")])


def test_a_manual_run_does_not_settle_the_work_of_required_dependants(site):
    site.send(plain(6, "load"), payout())
    site.advance(5)
    site.cli(f"disable demo/load --until {at(8)}")
    site.advance(8)
    site.cli("trigger demo/load")
    site.drain()
    assert predicts_page(site, plain(9, "load"))
    assert (paid_until(site, 10), outstanding(site)) == ([], [*surplus(9, name="load"), ("tick", 9, "not_succeeded")])


def test_a_payout_after_an_idempotent_load_is_judged_by_its_own_run(site):
    site.send(load(6), payout())
    site.advance(6, work=True)
    assert not predicts_page(site, load(7))
    assert (paid_until(site, 8), site.launched["load"], outstanding(site)) == ([6], [6, 7], [])


@pytest.mark.parametrize("settings", [{}, ONCE], ids=["plain", "once"])
def test_moving_the_day_back_withdraws_the_item_each_time(site, settings):
    left_out = [("report", 4 * DAY + 9, "not_succeeded"), ("tick", 4 * DAY + 9, "retimed")]
    site.send(monthly(20, **settings), hourly("report", after="tick"))
    for day in (9, 12):
        site.advance(day * DAY)
        site.send(monthly(5, **settings))
        assert outstanding(site) == left_out
        site.advance((day + 1) * DAY)
        output = site.deploy(file=[monthly(20, **settings)], options="--strict")
        assert (
            f"{at(4 * DAY + 9)} is no longer outstanding, because its period now runs at {at(19 * DAY + 9)}" in output
        )
        assert outstanding(site) == []
    site.advance(19 * DAY + 9, 25 * DAY, work=True)
    assert (site.launched, outstanding(site)) == ({"tick": [19 * DAY + 9], "report": [19 * DAY + 9]}, [])


LATE_IN_KOLKATA = plain(23, timezone="Asia/Kolkata", retention="1m")
"""Its run for 2 January is at hour 41.5."""


def give_back_the_second_day(site, lose_history):
    """Leave out 2 January, which begins at hour 11 in Auckland, and then give it an occurrence again."""
    site.send(plain(9, timezone="America/New_York", retention="1m"))
    site.advance(14, 18, work=True)
    site.send(plain(0, timezone="Pacific/Auckland", retention="1m"))
    assert outstanding(site) == [("tick", 11, "retimed")]
    lose_history(19)
    return site.deploy(file=[plain(5, timezone="America/New_York", retention="1m")])


def test_a_withdrawn_item_is_not_taken_for_a_backfill_that_retention_has_deleted(site):
    assert "no longer outstanding" in give_back_the_second_day(site, site.prune)
    site.deploy(file=[LATE_IN_KOLKATA])
    assert (paid_until(site, 42), outstanding(site)) == ([14, 41.5], [])


def test_an_item_stays_if_a_restore_may_have_lost_its_backfill(site):
    assert "no longer outstanding" not in give_back_the_second_day(site, site.restore)
    assert paid_until(site, 42) == [14]
    assert ("tick", 11, "retimed") in outstanding(site)


@pytest.mark.parametrize("lose_history", [Site.prune, Site.restore])
@pytest.mark.parametrize("keys", [{"cron": "0 6 * * *"}, {"start": at(2 * DAY)}], ids=["retimed", "omitted"])
def test_an_item_stays_the_only_one_if_lost_history_makes_its_new_time_a_skip(site, keys, lose_history):
    site.send(plain(18, retention="1m"))
    site.advance(18, DAY + 10, work=True)
    site.send(plain(18, retention="1m") | keys)
    site.advance(DAY + 18)
    (item,) = outstanding(site)
    lose_history(site, DAY + 19)
    output = site.deploy(file=[plain(20, retention="1m")])
    assert f"it will skip {at(DAY + 20)}, because that period is already outstanding" in output
    assert "no longer outstanding" not in output
    assert (paid_until(site, DAY + 21), outstanding(site)) == ([18], [item])


@pytest.mark.parametrize(
    ("command", "edit"),
    [
        ("runs", monthly(7)),
        ("runs", monthly(20, start=at(25 * DAY))),
        ("runs", monthly(20, exclude=["2026-01-20"])),
        ("runs", monthly("5,20")),
        ("disable demo/tick", monthly(20)),
    ],
    ids=["past", "start", "excluded", "further run", "paused"],
)
def test_the_item_stays_if_no_coming_occurrence_replaces_it(site, command, edit):
    site.send(monthly(20))
    site.advance(9 * DAY)
    site.send(monthly(5))
    site.cli(command)
    site.send(edit)
    assert outstanding(site) == [("tick", 4 * DAY + 9, "retimed")]


def test_removing_a_start_withdraws_the_item_too(site):
    site.send(monthly(20))
    site.advance(9 * DAY)
    for edit in (monthly(5), monthly(20, start=at(25 * DAY)), monthly(20)):
        site.send(edit)
    site.advance(19 * DAY + 9, work=True)
    assert (site.drain(), outstanding(site)) == ([19 * DAY + 9], [])


def test_a_period_that_was_backfilled_is_not_paid_again_when_the_day_moves_back(site):
    site.send(monthly(20))
    site.advance(9 * DAY)
    site.follow(site.deploy(file=[monthly(5)], options=""), "backfill")
    site.drain()
    assert not predicts_page(site, monthly(20))
    site.advance(19 * DAY + 9, work=True)
    assert (site.drain(), outstanding(site)) == ([4 * DAY + 9], [])


@pytest.mark.parametrize("is_rolled_back", [False, True])
@pytest.mark.parametrize("upstream", ["failed", "running", "missed"])
def test_a_payment_that_begins_to_follow_an_earlier_load_waits_for_its_success(site, upstream, is_rolled_back):
    site.send(plain(6, "load"), payment(18))
    site.advance(8 if upstream == "missed" else 6)
    attempt = site.start()
    if upstream == "failed":
        site.finish(attempt, succeeded=False)
    site.advance(8)
    site.send(payout())
    assert ("tick", 6, "not_succeeded") in outstanding(site)
    site.cli(f"backfill {occurrence(6)} --include-skipped")
    assert site.drain() == []
    if is_rolled_back:
        site.send(payment(18))
    if upstream == "running":
        site.finish(attempt)
    else:
        site.cli(f"rerun {attempt[0]}" if attempt else f"backfill {occurrence(6, 'load')} --include-skipped")
    assert (paid_until(site, 19), outstanding(site)) == ([18] if is_rolled_back else [6], [])


def test_a_second_move_of_a_weekly_interval_does_not_repeat_the_week_of_a_settled_skip(site):
    """Day 4 is a Monday. The last origin is more than half a week after the payment."""

    def weekly(day):
        return hourly("tick", every="7d", origin=at(day * DAY))

    site.send(weekly(4))
    site.advance(4 * DAY, work=True)
    assert not predicts_page(site, weekly(5))
    site.advance(5 * DAY, 6 * DAY, work=True)
    assert "will run again in the same period" in site.refused(file=[weekly(10)], options="")
    assert not predicts_page(site, weekly(8))
    site.advance(8 * DAY, 15 * DAY, work=True)
    assert (site.drain(), outstanding(site)) == ([4 * DAY, 15 * DAY], [])


def test_a_success_on_the_short_path_settles_the_skip(site):
    site.send(plain(6))
    site.advance(6, work=True)
    site.send(plain(7, **FIXED))
    site.advance(7, 8)
    site.cli("trigger demo/tick")
    run_id, n = site.start()
    now_ms = site.clock.now_ms
    accepted = Acceptance(execution_id="x", started_ms=now_ms)
    finish = Finish(
        run_id=run_id, attempt=n, incarnation="a", ledger="l", ended_ms=now_ms, succeeded=True, accepted=accepted
    )
    assert site.live.commit(ReportOp("w1", finish)).kind == "recorded"
    assert outstanding(site) == []
