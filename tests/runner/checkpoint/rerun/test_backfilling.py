"""Backfill of unrecorded occurrences, enabling with catch-up, and accepting a clock change."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.management_ops import AcceptClock, SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Delete, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from tests.support.checkpoint import HOUR_MS, SCHEDULE, CheckpointDriver, spec

CREATED_MS = 1_000_000


def driver_of(**changes: object) -> CheckpointDriver:
    driver = CheckpointDriver(now_ms=CREATED_MS)
    driver.acquire()
    assert driver.apply(spec(**changes)).kind == "done"
    return driver


def row(driver: CheckpointDriver) -> Schedule:
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    return found


def backfill(driver: CheckpointDriver, *instants_ms: int, **changes: object) -> OpResult:
    fields: dict[str, object] = {"name": "tick", "schedule_revision": row(driver).definition_revision, **changes}
    return driver.do(Backfill(driver.operation(), "demo", instants=instants_ms, **fields))


def switch(driver: CheckpointDriver, *, enabled: bool, catch_up: bool = False) -> OpResult:
    return driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled, catch_up))


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "queue_all", "cancel_previous", "allow"])
def test_backfilled_runs_queue_oldest_first_behind_the_slot_holder(overlap: str) -> None:
    driver = driver_of(overlap=overlap, queue_limit=1, max_concurrent=1)
    operation = Trigger(driver.operation(), "demo", "tick")
    holder = driver.do(operation).detail["run_id"]
    result = backfill(driver, 1_000, 2_000, 3_000)
    made = result.detail["runs"]
    assert (result.kind, result.detail["left"], len(made)) == ("done", [], 3)
    runs = [driver.run(each) for each in made]
    assert [(run.scheduled_for_ms, run.state.value, run.concurrent) for run in runs] == [
        (at_ms, "Pending", False) for at_ms in (1_000, 2_000, 3_000)
    ]
    assert not {run.run_id for run in runs} & set(
        queries.expired_pending_run_ids(driver.db, CREATED_MS + 9_999 * HOUR_MS, 9)
    ), "backfilled runs never expire"
    assert (row(driver).planned_runs, row(driver).watermark_ms) == (0, CREATED_MS)
    assert driver.claimable() == [holder]
    driver.cancel(holder)
    for run_id in made:
        assert driver.claimable() == [run_id]
        driver.claim(run_id)
        driver.admit(run_id, reservation=run_id)
        driver.finish(run_id)


def test_recorded_pruned_and_restored_occurrences_are_left_alone_and_listed() -> None:
    driver = driver_of()
    driver.now_ms += 5_000
    excluded = schedule_spec.Missed(CREATED_MS + 2_000, CREATED_MS + 3_000, 2, "excluded")
    driver.materialise(CREATED_MS + 1_000, CREATED_MS + 5_000, missed=(excluded,))
    result = backfill(driver, *(CREATED_MS + n * 1_000 for n in (0, 1, 2, 3, 4, 5)))
    assert len(result.detail["runs"]) == 2
    assert [each["why"] for each in result.detail["left"]] == ["has_run", "excluded", "excluded", "has_run"]
    assert result.detail["left"][0]["scheduled_for"] == "1970-01-01T00:16:41Z"
    again = backfill(driver, CREATED_MS)
    assert (again.detail["runs"], again.detail["left"][0]["why"]) == ([], "has_run")
    driver.do(Prune(SCHEDULE, 10_000, 10))
    driver.execute_sql("UPDATE schedules SET pruned_before_ms = 10000")
    driver.execute_sql("UPDATE head SET restored_ms = 20000")
    result = backfill(driver, 1_000, 10_000, 10_001, 20_000, 20_001)
    assert [each["why"] for each in result.detail["left"]] == ["pruned", "pruned", "restored", "restored"]


def test_a_disabled_schedule_can_be_backfilled_up_to_where_it_was_disabled() -> None:
    driver = driver_of()
    switch(driver, enabled=False)
    driver.now_ms += HOUR_MS
    assert backfill(driver, CREATED_MS + 1_000).reason == "not_yet"
    assert len(backfill(driver, CREATED_MS).detail["runs"]) == 1


@pytest.mark.parametrize(
    ("instants", "changes", "reason"),
    [
        ((1_000,), {"name": "nobody"}, "no_such_schedule"),
        ((1_000,), {"schedule_revision": 99}, "stale_plan"),
        ((CREATED_MS + 1,), {}, "not_yet"),
        (tuple(range(MAX_WAITING + 1)), {}, "too_many"),
        ((2_000, 1_000), {}, "malformed_plan"),
        ((1_000, 1_000), {}, "malformed_plan"),
        ((-1, 1_000), {}, "out_of_range"),
    ],
)
def test_an_invalid_backfill_changes_nothing(
    instants: tuple[int, ...], changes: dict[str, object], reason: str
) -> None:
    driver = driver_of()
    result = backfill(driver, *instants, **changes)
    assert (result.kind, result.reason, result.changed) == ("refused", reason, ())


def test_backfill_is_rejected_when_frozen_or_deleted() -> None:
    driver = driver_of()
    driver.do(SetFrozen(driver.operation(), frozen=True))
    assert backfill(driver, 1_000).reason == "frozen"
    driver.do(SetFrozen(driver.operation(), frozen=False))
    driver.do(Delete(driver.operation(), "demo", "tick"))
    assert backfill(driver, 1_000).reason == "schedule_deleted"


def test_a_repeated_backfill_returns_the_same_result() -> None:
    driver = driver_of()
    op = Backfill(driver.operation("k"), "demo", "tick", row(driver).definition_revision, (1_000,))
    first, second = driver.do(op), driver.do(op)
    assert (second.again, second.detail, second.changed) == (True, first.detail, ())


def test_enabling_with_catch_up_plans_from_where_it_was_disabled() -> None:
    for catch_up, watermark_ms in ((False, CREATED_MS + HOUR_MS), (True, CREATED_MS + 1_000)):
        driver = driver_of()
        driver.now_ms += 1_000
        driver.materialise(driver.now_ms)
        switch(driver, enabled=False)
        driver.now_ms = CREATED_MS + HOUR_MS
        switch(driver, enabled=True, catch_up=catch_up)
        assert row(driver).watermark_ms == watermark_ms
    switch(driver, enabled=False)
    driver.apply(spec(overlap="allow"))
    switch(driver, enabled=True, catch_up=True)
    assert row(driver).watermark_ms == CREATED_MS + 1_000, "an edit outside the calendar keeps the watermark"
    switch(driver, enabled=False)
    driver.now_ms += 60 * 24 * HOUR_MS
    driver.do(Prune(SCHEDULE, driver.now_ms - 40 * 24 * HOUR_MS, 10))
    switch(driver, enabled=True, catch_up=True)
    assert row(driver).watermark_ms == CREATED_MS + 1_000, "pruning keeps the watermark"


def test_accepting_the_clock_changes_no_row_and_is_audited() -> None:
    driver = driver_of()
    result = driver.do(AcceptClock(driver.operation()))
    assert (result.kind, result.changed) == ("done", ())
    (event,) = [each for each in queries.events(driver.db, run_id=None, limit=9) if each.op == "accept_clock"]
    assert (event.actor, event.from_state, event.to_state) == ("alice", None, None)
