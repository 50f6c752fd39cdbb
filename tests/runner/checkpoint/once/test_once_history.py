"""`once` across its own edits, renames, retention, restores and clock rewinds."""

from random import Random

import pytest
from msgspec import UNSET

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once import adoption, holders, retention
from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, SetEnabled, SkipReplaced, Trigger
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import uuid7
from fencepost.runner.local_dates import local_date
from fencepost.runner.schedule_spec import After, Cron
from tests.support.checkpoint import spec
from tests.support.once import DAILY, MONTHLY, Payout, at

OTHER = Once("other", "day")
NEW_ID = "0190a0a0-0000-7000-8000-00000000000c"


def states(payout, *days, once=DAILY):
    commit = Commit.read_only(payout.db, payout.now_ms, payout.version)
    return [holders.holding_of(commit, "demo", once, local_date(at(day), 0)).state for day in days]


def delete(payout):
    assert payout.do(Delete(payout.operation(), "demo", payout.name)).kind == "done"


@pytest.mark.parametrize("former", [UNSET, OTHER])
def test_earlier_runs_and_resolutions_hold_their_periods_and_no_others(former):
    payout = Payout.declared(once=former)
    payout.pay(payout.due(1), succeeded=False)
    payout.cancel(payout.due(2))
    payout.miss(3)
    payout.resolve_range(at(3), at(3, 6), "not_needed")
    payout.miss(4)
    payout.cancel(payout.trigger(5, 1))
    payout.miss(6, reason="shadow")
    payout.pay(payout.trigger(7, 1))
    payout.edit(once=DAILY)
    assert states(payout, *range(1, 9)) == ["held", "held", "held", "free", "free", "possibly_held", "held", "free"]


def test_the_rerun_of_an_adopted_success_updates_its_one_record():
    payout = Payout.declared(once=UNSET, timezone="Asia/Tokyo")
    run_id = payout.pay(payout.due(1, 21))
    payout.edit(once=DAILY)
    records = "SELECT last_day, role, result FROM period_records"
    assert payout.db.execute(records).fetchall() == [("2026-01-02", "launched", "succeeded")]
    assert payout.start(payout.rerun(run_id))
    assert payout.db.execute(records).fetchall() == [("2026-01-02", "launched", "unfinished")]


def test_a_success_still_matches_after_once_is_removed_and_added_again():
    payout = Payout.declared()
    payout.pay(payout.due(1))
    payout.edit(once=UNSET)
    payout.edit(once=DAILY, hour=8)
    assert payout.verdict(payout.due(1, 8)) == "settled"


def test_a_run_from_before_once_does_not_match():
    payout = Payout.declared(once=UNSET)
    payout.pay(payout.due(1))
    payout.edit(once=DAILY, hour=8)
    assert payout.verdict(payout.due(1, 8)) == "outstanding"


def test_a_longer_per_is_held_by_an_earlier_day_and_a_shorter_one_is_not():
    payout = Payout.declared()
    payout.pay(payout.due(3))
    payout.edit(once=MONTHLY, trigger=Cron("0 6 25 * *"))
    assert payout.verdict(payout.due(25)) == "outstanding"
    payout.edit(once=DAILY, hour=6)
    payout.pay(payout.due(26))
    assert payout.paid == [3, 26]


def test_a_day_that_waited_is_not_settled_by_another_day_of_its_new_month():
    payout = Payout.declared()
    payout.pay(payout.due(1))
    waiting = payout.due(2)
    payout.edit(once=MONTHLY)
    payout.start(waiting)
    assert payout.verdict(waiting) == "outstanding"


@pytest.mark.parametrize("edits", [(UNSET, DAILY), (DAILY, UNSET), (DAILY, OTHER), (UNSET, DAILY, OTHER, UNSET)])
def test_two_waiting_runs_launch_once_across_edits_of_once(edits):
    payout = Payout.declared(once=edits[0], overlap="allow")
    waiting = [payout.trigger(1, 5.9), payout.due(1)]
    for once in edits[1:]:
        payout.edit(once=once)
    assert [payout.start(each) for each in waiting] == [True, False]


def test_a_waiting_run_is_still_checked_under_its_former_id():
    payout = Payout.declared(overlap="allow")
    waiting = payout.trigger(1, 5)
    payout.edit(spec("copy", trigger=Cron("0 5 * * *"), once=DAILY), once=OTHER)
    payout.name = "copy"
    payout.pay(payout.trigger(1, 5.1))
    assert not payout.start(waiting)


def test_a_period_stays_held_for_another_schedule_with_the_id():
    payout = Payout.declared(retention_s=1)
    payout.pay(payout.due(1))
    assert payout.prune(1, 7) == 1
    delete(payout)
    payout.edit(name="renamed", hour=8, schedule_id=NEW_ID)
    assert payout.verdict(payout.due(1, 8)) == "settled"


def test_every_deleted_schedule_in_renamed_from_is_adopted():
    payout = Payout.declared(once=UNSET)
    payout.pay(payout.due(1))
    delete(payout)
    payout.edit(name="second", hour=7, schedule_id=NEW_ID)
    payout.edit(name="third", hour=8, once=DAILY, renamed_from=("second", "tick"))
    assert not payout.start(payout.due(1, 8))


def test_pruned_history_is_possibly_held_only_as_far_as_it_reaches():
    payout = Payout.declared(once=UNSET, retention_s=60, trigger=Cron("0 6 25 * *"))
    payout.pay(payout.due(25))
    assert payout.prune(40) == 1
    payout.edit(once=MONTHLY)
    assert states(payout, 1, 40, once=MONTHLY) == ["possibly_held", "free"]


def test_a_pruned_manual_run_makes_its_period_possibly_held():
    payout = Payout.declared(once=UNSET, retention_s=60, trigger=Cron("0 6 25 * *"))
    payout.pay(payout.trigger(33, 1))
    assert payout.prune(45) == 1
    payout.edit(once=MONTHLY)
    assert payout.verdict(payout.due(56)) == "outstanding"


@pytest.mark.parametrize(("day", "expected"), [(27, "free"), (33, "possibly_held")])
def test_a_manual_run_that_version_10_pruned_is_dated_by_the_audit_log(day, expected):
    payout = Payout.declared(once=UNSET, retention_s=60, trigger=Cron("0 6 25 * *"))
    payout.now_ms = at(day)
    payout.edit(keep=5)
    payout.pay(payout.trigger(day, 1))
    assert payout.prune(45) == 1
    payout.execute_sql(f"UPDATE schedules SET pruned_manual_ms = NULL, pruned_before_ms = {at(25)}")
    payout.edit(once=MONTHLY)
    assert states(payout, 56, once=MONTHLY) == [expected]


def test_the_dependant_of_a_pruned_manual_run_is_outstanding_when_its_time_passes_in_a_pause():
    payout = Payout.declared(once=MONTHLY, retention_s=60, trigger=Cron("0 6 25 * *"))
    payout.edit(spec("receipt", schedule_id=NEW_ID, trigger=After("tick")))
    payout.now_ms = at(2)
    operation = payout.operation(uuid7(payout.now_ms, Random(1)))
    payout.pay(payout.do(Trigger(operation, "demo", "tick", replaces_ms=at(25, 6))).detail["run_id"])
    assert payout.prune(20) == 1
    payout.do(SetEnabled(payout.operation(), "demo", "tick", enabled=False))
    payout.now_ms = at(25, 7)
    payout.do(SkipReplaced(1))
    skip = payout.record_at(at(25, 6), "receipt")
    assert (skip.reason, skip.outstanding_revision is not None) == ("upstream_settled", True)


def test_adoption_reads_only_the_newest_runs(monkeypatch):
    monkeypatch.setattr(adoption, "MAX_PER_SCHEDULE", 2)
    payout = Payout.declared(once=UNSET)
    for day in range(1, 5):
        payout.pay(payout.due(day))
    payout.edit(once=DAILY)
    assert states(payout, 1, 2, 3, 4, 5) == ["possibly_held", "possibly_held", "held", "held", "free"]


def test_retention_bounds_the_records_and_frees_no_period(monkeypatch):
    monkeypatch.setattr(retention, "MAX_RECORDS", 2)
    payout = Payout.declared(retention_s=60)
    for day in range(1, 7):
        payout.pay(payout.due(day))
        payout.prune(day, 7)
    assert payout.db.execute("SELECT COUNT(*) FROM period_records").fetchone() == (3,)
    assert states(payout, *range(1, 8)) == [*["possibly_held"] * 4, "held", "held", "free"]


def test_a_new_run_with_the_id_of_a_pruned_holder_is_not_that_holder():
    payout = Payout.declared(retention_s=60)
    holder = payout.pay(payout.due(1))
    payout.prune(1, 7)
    assert payout.backfill(at(1, 6), force=True, is_single=True) == [holder]
    payout.cancel(holder)
    payout.edit(hour=8)
    assert payout.verdict(payout.due(1, 8)) == "settled"


def test_occurrences_that_a_restore_lost_are_possibly_held_down_the_chain():
    payout = Payout.declared()
    payout.edit(spec("report", trigger=After("tick"), once=OTHER))
    payout.now_ms = at(2, 7)
    payout.restore()
    payout.miss(1, 2, reason="restored")
    assert states(payout, 1, 2, 3) == states(payout, 1, 2, 3, once=OTHER) == ["possibly_held", "possibly_held", "free"]
    payout.edit(hour=8)
    assert payout.verdict(payout.due(2, 8)) == "outstanding"


def test_a_run_that_waited_in_a_backup_holds_its_period():
    payout = Payout.declared()
    payout.trigger(1, 5)
    payout.restore()
    assert payout.verdict(payout.due(1)) == "waiting"


def rewind(payout, to_ms):
    while not payout.do(RewindClock(payout.operation(), to_ms)).detail["finished"]:
        pass
    payout.now_ms = to_ms


def test_a_rewind_frees_the_shadowed_future_and_keeps_a_period_that_was_paid_early():
    payout = Payout.declared(shadow=True)
    payout.miss(1, 9, reason="shadow")
    payout.pay(payout.trigger(10, 1))
    rewind(payout, at(2, 12))
    assert states(payout, 2, 3, 9, 10) == ["possibly_held", "free", "free", "held"]
