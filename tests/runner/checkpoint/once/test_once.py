"""Who holds a period, and what a second run in it needs."""

import pytest
from msgspec import UNSET

from fencepost.models.once import Once
from fencepost.models.rerun.marks import Mark
from fencepost.runner.checkpoint.ops.resolution_ops import SkipCut
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import MAX_TIMESTAMP_MS, MIN_TIMESTAMP_MS
from fencepost.runner.schedule_spec import After, Cron, Retry
from fencepost.worker.protocol import Accept, CommandTarget, Forfeit, WebhookTarget
from tests.support.checkpoint import spec
from tests.support.once import DAILY, Payout, at


def moved_after(payout, *, hour=8, **changes):
    """Move the schedule to a later time of day 1, and return the run of that occurrence."""
    payout.edit(hour=hour, **changes)
    return payout.due(1, hour)


@pytest.mark.parametrize(
    "target", [CommandTarget(("true",)), WebhookTarget("ledger", "{}")], ids=["command", "webhook"]
)
def test_of_two_waiting_runs_only_the_first_gets_a_permit(target):
    payout = Payout.declared(target=target, overlap="allow")
    manual, scheduled = payout.trigger(1, 5.9), payout.due(1)
    assert (payout.start(manual), payout.start(scheduled)) == (True, False)
    assert payout.states(scheduled) == ("Skipped", "NotLaunched")
    assert (payout.run(scheduled).reason, stamp_of(payout.run(scheduled)).held_by) == ("period_held", manual)
    payout.end(manual)
    payout.pay(payout.due(2))
    assert (payout.paid, payout.verdict(scheduled)) == ([1, 2], "settled")


def test_an_accepted_run_holds_its_period_across_an_edit():
    payout = Payout.declared()
    holder = payout.due(1)
    payout.start(holder)
    payout.report(Accept, holder, execution_id="process 7", started_ms=payout.now_ms)
    payout.edit(once=Once("payout", "week"))
    payout.end(holder)
    assert not payout.start(payout.due(2))


def test_the_holder_can_be_retried_and_rerun_but_the_skip_cannot():
    payout = Payout.declared(retry=Retry(attempts=2, backoff_ms=0))
    holder = payout.pay(payout.pay(payout.due(1), succeeded=False), succeeded=False)
    skip = moved_after(payout)
    assert not payout.start(payout.rerun(skip))
    assert [payout.start(each) for each in payout.backfill(at(1, 8), include_skipped=True)] in ([], [False])
    assert payout.start(payout.rerun(holder))


def test_a_permit_that_started_nothing_still_holds():
    payout = Payout.declared()
    holder = payout.trigger(1, 5)
    payout.start(holder)
    payout.report(Forfeit, holder)
    payout.cancel(holder)
    assert payout.verdict(payout.due(1)) == "outstanding"


@pytest.mark.parametrize(
    ("required", "succeeded", "verdict"),
    [(True, True, "settled"), (UNSET, True, "settled"), (True, False, "covered"), (UNSET, False, "outstanding")],
)
def test_a_skip_waits_for_a_matching_holder(required, succeeded, verdict):
    payout = Payout.declared(required=required, retention_s=1)
    holder = payout.due(1)
    payout.start(holder)
    skip = moved_after(payout)
    assert (payout.verdict(skip), payout.prune(1, 9)) == ("waiting", 0)
    payout.end(holder, succeeded=succeeded)
    assert (payout.verdict(skip), payout.count_outstanding()) == (verdict, 0 if succeeded else 1)
    assert payout.prune(1, 10) == {"settled": 2, "covered": 0, "outstanding": 1}[verdict]


def test_a_skip_follows_the_resolution_of_its_holder():
    payout = Payout.declared(required=True)
    holder = payout.pay(payout.due(1), succeeded=False)
    skip, verdicts = moved_after(payout), []
    for outcome in ("done", "undo", "not_needed"):
        payout.resolve(holder, outcome)
        verdicts.append(payout.verdict(skip))
    payout.pay(payout.rerun(holder))
    assert [*verdicts, payout.verdict(skip)] == ["settled", "covered", "outstanding", "settled"]
    payout.pay(payout.rerun(holder), succeeded=False)
    assert payout.verdict(skip) == "settled"


def test_a_waiting_skip_that_a_person_resolves_is_pruned():
    payout = Payout.declared(retention_s=1)
    payout.start(payout.due(1))
    payout.resolve(moved_after(payout), "not_needed")
    assert payout.prune(1, 9) == 1


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"target": CommandTarget(("true",), timeout_ms=5_000)}, "settled"),
        ({"target": CommandTarget(("true", "--eu"))}, "outstanding"),
        ({"once": Once("payout", "week")}, "outstanding"),
        ({"once": Once("other", "day")}, "outstanding"),
    ],
)
def test_a_holder_matches_with_the_same_once_and_work(changes, verdict):
    payout = Payout.declared()
    payout.pay(payout.due(1))
    assert payout.verdict(moved_after(payout, **changes)) == verdict


def test_a_test_run_holds_the_period_and_settles_nothing():
    payout = Payout.declared()
    payout.pay(payout.trigger(1, 5, dry_run=True))
    assert (payout.verdict(payout.due(1)), payout.row.planned_runs) == ("outstanding", 0)


def test_a_second_occurrence_of_one_calendar_is_outstanding():
    payout = Payout.declared(trigger=Cron("0 6,8 * * *"))
    payout.pay(payout.due(1))
    assert payout.verdict(payout.due(1, 8)) == "outstanding"
    payout.pay(payout.trigger(2, 5))
    assert [payout.verdict(payout.due(2, hour)) for hour in (6, 8)] == ["settled", "outstanding"]


def test_a_skipped_occurrence_does_not_cancel_its_holder():
    payout = Payout.declared(overlap="cancel_previous")
    holder = payout.due(1)
    payout.start(holder)
    moved_after(payout)
    assert payout.states(holder) == ("Active", "Admitted")


def test_only_a_persons_cancellation_of_an_occurrence_holds():
    payout = Payout.declared(overlap="cancel_previous")
    payout.cancel(payout.trigger(1, 5))
    payout.claim(payout.due(1))
    superseding = moved_after(payout)
    assert payout.run(superseding).state.value == "Pending"
    payout.cancel(superseding)
    assert payout.verdict(moved_after(payout, hour=9)) == "outstanding"
    assert payout.start(payout.rerun(superseding))


def test_a_resolved_skip_gains_no_right_to_run_beside_the_holder():
    payout = Payout.declared()
    payout.pay(payout.trigger(1, 5, dry_run=True))
    skip = payout.due(1)
    payout.resolve(skip, "not_needed")
    assert not payout.start(payout.rerun(skip))


def test_a_resolved_range_holds_each_period_until_its_part_is_undone():
    payout = Payout.declared()
    payout.miss(1, 2)
    payout.resolve_range(at(1), at(2, 6), "done")
    payout.edit(hour=8)
    skip = payout.due(2, 8)
    assert payout.verdict(skip) == "settled"
    cut = SkipCut(at(1, 6), 1, at(1, 6), at(2, 6), at(2, 6), 1, None)
    payout.resolve_range(at(2), at(2, 6), "undo", cuts=(cut,))
    assert payout.verdict(skip) == "outstanding"
    payout.pay(payout.rerun(skip))
    assert payout.db.execute("SELECT first_day, last_day FROM period_records WHERE role = 'decided'").fetchall() == [
        ("2026-01-01", "2026-01-01")
    ]
    assert payout.paid == [2]


def test_an_undo_does_not_free_a_period_that_has_had_a_permit():
    payout = Payout.declared()
    holder = payout.pay(payout.due(1), succeeded=False)
    payout.resolve(holder, "done")
    payout.resolve(holder, "undo")
    assert not payout.start(moved_after(payout))


@pytest.mark.parametrize("is_triggered_first", [True, False])
def test_a_matching_manual_run_settles_a_missed_occurrence(is_triggered_first):
    payout = Payout.declared(required=True)
    if is_triggered_first:
        payout.pay(payout.trigger(1, 5))
    payout.miss(1)
    if not is_triggered_first:
        assert payout.count_outstanding() == 1
        payout.pay(payout.trigger(1, 9))
    assert payout.verdict(payout.record_at(at(1, 6)).run_id) == "settled"
    assert (payout.count_outstanding(), payout.row.planned_runs) == (0, 1)


def test_a_monthly_run_does_not_settle_the_days_that_a_daily_job_missed():
    payout = Payout.declared(required=True)
    payout.miss(1)
    payout.edit(once=Once("payout", "month"), trigger=Cron("0 6 25 * *"))
    payout.pay(payout.due(25))
    assert payout.count_outstanding() == 1


@pytest.mark.parametrize("day", [25, 31])
@pytest.mark.parametrize("has_finished", [True, False])
def test_a_replaced_month_is_not_paid_again_under_a_shorter_per(day, has_finished):
    payout = Payout.declared(once=Once("payout", "month"), hour=None, trigger=Cron(f"0 6 {day} * *"))
    manual = payout.trigger(1, 5)
    payout.start(manual)
    if has_finished:
        payout.end(manual)
    payout.edit(once=DAILY)
    occurrence = payout.due(day)
    if not has_finished:
        payout.end(manual)
    assert payout.verdict(occurrence) == "settled"
    assert not payout.start(payout.rerun(occurrence))
    assert payout.paid == [1]


@pytest.mark.parametrize("params", [{}, {"dry_run": True}])
def test_an_occurrence_that_its_permit_skips_counts_toward_max_runs_once(params):
    payout = Payout.declared(max_runs=1, overlap="allow")
    manual, occurrence = payout.trigger(1, 5.9, **params), payout.due(1)
    payout.pay(manual)
    assert not payout.start(occurrence)
    assert payout.row.planned_runs == 1
    assert not payout.start(payout.rerun(occurrence))
    assert payout.row.planned_runs == 1


def test_a_replaced_occurrence_is_the_last_that_max_runs_allows():
    payout = Payout.declared(max_runs=1)
    payout.pay(payout.trigger(1, 5))
    payout.now_ms = at(2, 6)
    assert payout.materialise(at(1, 6), at(2, 6), caught_up=1).detail["runs"] == []
    assert payout.row.reached_max_runs


@pytest.mark.parametrize("once", [UNSET, Once("other", "day")])
def test_a_replaced_occurrence_stays_settled_when_once_is_edited_before_its_time(once):
    payout = Payout.declared()
    payout.pay(payout.trigger(1, 5))
    payout.edit(once=once)
    assert payout.verdict(payout.due(1)) == "settled"
    payout.pay(payout.due(2))
    assert payout.paid == [1, 2]


def test_a_dependant_pays_once_when_its_upstream_runs_twice():
    payout = Payout.declared(once=UNSET)
    payout.edit(spec("pay", trigger=After("tick"), once=DAILY))
    payout.pay(payout.due(1))
    first = payout.record_at(at(1, 6), "pay").run_id
    assert payout.start(first)
    payout.pay(moved_after(payout))
    second = payout.record_at(at(1, 8), "pay").run_id
    assert payout.verdict(second) == "waiting"
    payout.end(first)
    assert payout.verdict(second) == "settled"


def test_the_period_is_that_of_the_local_time_in_each_zone():
    payout = Payout.declared(timezone="America/Los_Angeles", hour=20)
    payout.pay(payout.due(2, 4))  # the evening of the 1st
    payout.edit(timezone="Pacific/Honolulu")
    assert payout.verdict(payout.due(2, 6)) == "settled"
    payout.edit(timezone="Asia/Tokyo")
    payout.pay(payout.due(2, 11))
    assert payout.paid == [1, 2]


def test_without_stored_offsets_the_claim_decides_the_period():
    payout = Payout.declared(timezone="Asia/Tokyo")
    payout.pay(payout.trigger(1, 1))
    payout.execute_sql("UPDATE schedules SET zone_offsets = NULL")
    payout.pay(payout.due(1, 21))  # in UTC, it is still the 1st
    payout.pay(payout.trigger(2, 1))
    assert payout.paid == [1, 2]


def test_the_date_of_the_claim_overrides_the_stored_offsets():
    payout = Payout.declared()
    payout.pay(payout.trigger(2, 1))
    assert not payout.start(payout.trigger(3, 1), zone="America/New_York")


@pytest.mark.parametrize("at_ms", [MIN_TIMESTAMP_MS, MAX_TIMESTAMP_MS])
def test_a_marked_backfill_at_either_end_of_the_calendar_is_refused(at_ms):
    payout = Payout.declared(once=Once("payout", "year"), timezone="Europe/Berlin")
    revision = payout.row.definition_revision
    mark = Mark(queries.head(payout.db).generation, revision)
    op = Backfill(payout.operation(), "demo", "tick", revision, (at_ms,), mark=mark, span_ms=(at_ms, at_ms))
    assert payout.do(op).reason in {"out_of_range", "not_yet"}
