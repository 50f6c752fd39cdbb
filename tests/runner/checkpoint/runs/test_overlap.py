"""Overlap policies `queue_one`, `queue_all` and `allow`, and edits between them."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, Materialise, Trigger
from fencepost.runner.checkpoint.records import RunState, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.protocol import ConfirmStopped
from tests.support.checkpoint import SCHEDULE, CheckpointDriver, owned_checkpoint, rendered_events, spec
from tests.support.history import read_history


def policy(overlap: str, **changes: object) -> CheckpointDriver:
    return owned_checkpoint(spec(overlap=overlap, **changes))


def due(driver: CheckpointDriver, *instants_ms: int, **changes: object) -> list[str]:
    driver.now_ms = max(driver.now_ms, *instants_ms)
    result = driver.materialise(*instants_ms, **changes)  # type: ignore[arg-type]  # each call is its own mixture
    assert result.kind == "done", result
    return list(result.detail["runs"])


def launched(driver: CheckpointDriver, run_id: str) -> None:
    assert driver.claim(run_id, len(queries.attempts(driver.db, run_id)) + 1).kind == "claimed"
    assert driver.admit(run_id, reservation=run_id).kind == "granted"


def row(driver: CheckpointDriver) -> tuple[str | None, int, int]:
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    return found.slot_run_id, found.planned_runs, found.watermark_ms


def skipped(driver: CheckpointDriver) -> list[tuple[int, int, str]]:
    found = read_history(driver.db, schedule_id=SCHEDULE, state=RunState.SKIPPED, limit=50)
    return [(one.first_ms, one.count, str(one.reason)) for one in reversed(found) if not hasattr(one, "run_id")]


def trigger(driver: CheckpointDriver, *, concurrent: bool = False) -> OpResult:
    result = driver.do(Trigger(driver.operation(), "demo", "tick", concurrent=concurrent))
    assert result.kind == "done", result
    return result


def edit(driver: CheckpointDriver, overlap: str, **changes: object) -> None:
    assert driver.apply(spec(overlap=overlap, **changes)).kind == "done"


def holds(driver: CheckpointDriver, run_id: str, state: str) -> None:
    {"retry": lambda: driver.finish(run_id, succeeded=False), "Unknown": lambda: driver.lose(run_id)}.get(
        state, lambda: driver.cancel(run_id)
    )()


HELD = ("retry", "Unknown", "Cancelling")


@pytest.mark.parametrize("state", HELD)
def test_queue_one_keeps_the_waiting_run_and_skips_later_ones(state: str) -> None:
    driver = policy("queue_one", retry=schedule_spec.Retry(attempts=2))
    (first,) = due(driver, 1_000)
    launched(driver, first)
    holds(driver, first, state)
    (second,) = due(driver, 2_000, 3_000)
    assert due(driver, 4_000) == []
    assert skipped(driver) == [(3_000, 2, "overlap")]
    assert (driver.states(second), row(driver)[0]) == (("Pending",), first)
    assert driver.claim(second).reason == "slot_held"


def test_queue_one_accepts_another_run_once_the_waiting_one_starts() -> None:
    driver = policy("queue_one")
    (first,) = due(driver, 1_000)
    launched(driver, first)
    (second,) = due(driver, 2_000)
    driver.finish(first)
    (third,) = due(driver, 3_000)
    assert (row(driver)[0], driver.states(third)) == (second, ("Pending",))
    assert due(driver, 4_000) == []


def test_queue_all_takes_as_many_as_its_limit_and_counts_the_overflow() -> None:
    driver = policy("queue_all", queue_limit=2)
    (first,) = due(driver, 1_000)
    driver.now_ms = 5_000
    result = driver.materialise(2_000, 3_000, 4_000, 5_000)
    second, third = result.detail["runs"]
    assert result.detail == {"runs": [second, third], "overlap": 0, "queue_full": 2, "missed": 0}
    assert skipped(driver) == [(4_000, 2, "queue_full")]
    driver.cancel(first)
    assert row(driver)[0] == second
    assert len(due(driver, 6_000, 7_000)) == 1


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "queue_all", "cancel_previous"])
def test_a_batch_that_finds_the_slot_free_is_queued_whole(overlap: str) -> None:
    driver = policy(overlap, queue_limit=1)
    first, second, third = due(driver, 1_000, 2_000, 3_000)
    assert [driver.run(each).holds_slot for each in (first, second, third)] == [True, False, False]
    if overlap in {"queue_one", "queue_all"}:
        assert due(driver, 4_000) == [], "a full queue takes no more runs"


@pytest.mark.parametrize("overlap", ["queue_one", "queue_all", "allow"])
def test_a_manual_run_obeys_overlap_as_a_planned_one_does(overlap: str) -> None:
    driver = policy(overlap, queue_limit=1, max_concurrent=2)
    due(driver, 1_000)
    assert [trigger(driver).detail["reason"] for _ in range(2)] == [
        None,
        "queue_full" if overlap == "queue_all" else "overlap",
    ]


def test_allow_runs_concurrently_up_to_its_limit() -> None:
    driver = policy("allow", max_concurrent=2, retry=schedule_spec.Retry(attempts=2))
    first, second = due(driver, 1_000, 2_000, 3_000)
    assert driver.claimable() == sorted([first, second])
    assert skipped(driver) == [(3_000, 1, "overlap")]
    for run_id in (first, second):
        launched(driver, run_id)
        assert (driver.run(run_id).concurrent, driver.run(run_id).holds_slot) == (True, False)
    driver.lose(first)
    driver.cancel(second)
    assert due(driver, 4_000) == [], "Unknown and Cancelling runs count toward the limit"
    driver.attest(first)
    (third,) = due(driver, 5_000)
    assert (driver.claimable(), row(driver)[0]) == ([third], None)


def test_under_allow_caught_up_runs_are_serial_and_on_time_runs_concurrent() -> None:
    driver = policy("allow", max_concurrent=3, catch_up=schedule_spec.CatchUp(policy="all"))
    late, later, in_time = due(driver, 1_000, 2_000, 100_000, caught_up=2)
    assert [driver.run(each).caught_up for each in (late, later, in_time)] == ["all", "all", None]
    assert [driver.run(each).concurrent for each in (late, later, in_time)] == [False, False, True]
    assert driver.claimable() == sorted([late, in_time])
    launched(driver, late)
    assert driver.claim(later).reason == "slot_held"
    assert len(due(driver, 101_000, 102_000)) == 1, "the caught-up run counts toward the limit of three"
    driver.finish(late)
    assert driver.claimable()[0] == later
    assert driver.claim(later).kind == "claimed"


def test_a_caught_up_run_waits_while_max_concurrent_is_reached() -> None:
    driver = policy("allow", max_concurrent=1, catch_up=schedule_spec.CatchUp(policy="all"))
    (concurrent,) = due(driver, 100_000)
    driver.now_ms += 500_000
    (late,) = due(driver, 200_000, caught_up=1)
    assert (driver.claimable(), driver.claim(late).reason) == ([concurrent], "slot_held")
    assert due(driver, 600_500) == [], "a newer occurrence does not overtake the waiting run"
    driver.cancel(concurrent)
    assert driver.claimable() == [late]


def test_a_run_triggered_with_overlap_allow_is_ignored_by_the_policy() -> None:
    driver = policy("allow", max_concurrent=1)
    (first,) = due(driver, 1_000)
    overlap_exempt = [trigger(driver, concurrent=True).detail["run_id"] for _ in range(3)]
    assert driver.claimable() == sorted([first, *overlap_exempt])
    assert all(driver.run(each).overlap_exempt for each in overlap_exempt)
    driver.cancel(first)
    (second,) = due(driver, 2_000)
    edit(driver, "skip")
    driver.cancel(second)
    for run_id in overlap_exempt:
        launched(driver, run_id)
    (third,) = due(driver, 3_000)
    launched(driver, third)
    edit(driver, "cancel_previous")
    (fourth,) = due(driver, 4_000)
    assert [driver.run(each).state for each in overlap_exempt] == [RunState.ACTIVE] * 3
    assert driver.states(third)[0] == "Cancelling"
    assert driver.run(fourth).state is RunState.PENDING


@pytest.mark.parametrize("state", HELD)
def test_runs_started_under_allow_still_block_after_a_policy_edit(state: str) -> None:
    driver = policy("allow", retry=schedule_spec.Retry(attempts=2))
    (open_run,) = due(driver, 1_000)
    launched(driver, open_run)
    holds(driver, open_run, state)
    edit(driver, "skip")
    assert due(driver, 2_000) == []
    edit(driver, "queue_one")
    (waits,) = due(driver, 3_000)
    assert due(driver, 4_000) == [], "the waiting slot holder blocks a new occurrence"
    assert (row(driver)[0], driver.claim(waits).reason) == (waits, "slot_held")
    assert waits not in driver.claimable()
    edit(driver, "allow")
    assert waits in driver.claimable()
    edit(driver, "queue_all", queue_limit=2)
    (behind,) = due(driver, 5_000, 6_000)
    assert skipped(driver)[-1] == (6_000, 1, "queue_full")
    if state == "retry":
        driver.now_ms += 10_000
        assert open_run in driver.claimable(), "a run created under `allow` stays concurrent"
        driver.cancel(open_run)
    else:
        driver.attest(open_run) if state == "Unknown" else driver.report(
            ConfirmStopped, open_run, consumed=True, exit_code=-15, ended_ms=0
        )
    assert driver.claimable() == [waits]
    assert driver.claim(behind).reason == "slot_held"


def test_an_edit_to_cancel_previous_cancels_runs_started_under_allow() -> None:
    driver = policy("allow")
    running, claimed, waiting = due(driver, 1_000, 2_000, 3_000)
    launched(driver, running)
    driver.claim(claimed)
    edit(driver, "cancel_previous")
    driver.now_ms = 4_000
    result = driver.materialise(4_000)
    (newest,) = result.detail["runs"]
    assert (result.detail["cancelled"], result.detail["displaced"]) == ([running, claimed], [waiting])
    assert driver.claim(newest).reason == "slot_held"
    driver.report(ConfirmStopped, running, consumed=True, exit_code=-15, ended_ms=0)
    assert driver.claimable() == [newest]


def test_max_runs_counts_created_runs_then_stops_planning() -> None:
    driver = policy("cancel_previous", max_runs=2)
    (first,) = due(driver, 1_000)
    trigger(driver)
    missed = (schedule_spec.Missed(2_000, 2_000, 1, "missed_window"), schedule_spec.Missed(3_500, 3_900, 2, "excluded"))
    (second,) = due(driver, 3_000, 4_000, missed=missed)
    assert (row(driver)[1:], skipped(driver)) == ((2, 4_000), [(2_000, 1, "missed_window")])
    assert (first, second) != (None, None)
    assert due(driver, 5_000) == []
    assert (row(driver)[1:], driver.run(second).state) == ((2, 5_000), RunState.PENDING)
    edit(driver, "cancel_previous", max_runs=3)
    assert len(due(driver, 6_000, 7_000)) == 1, "raising `max_runs` keeps the count"
    driver.do(Delete(driver.operation(), "demo", "tick"))
    edit(driver, "cancel_previous", max_runs=3)
    assert (row(driver)[1], len(due(driver, 8_000, 9_000, 10_000, 11_000))) == (0, 3)


def blockers(driver: CheckpointDriver) -> list[tuple[int, int, str | None]]:
    found = read_history(driver.db, schedule_id=SCHEDULE, state=RunState.SKIPPED, limit=50)
    return [(one.first_ms, one.count, one.blocked_by) for one in reversed(found) if isinstance(one, SkipRange)]


def test_a_skip_range_names_the_blocking_run() -> None:
    driver = policy("skip")
    (first,) = due(driver, 1_000)
    launched(driver, first)
    due(driver, 2_000)
    due(driver, 3_000)
    driver.finish(first)
    second = str(trigger(driver).detail["run_id"])
    due(driver, 4_000)
    assert blockers(driver) == [(2_000, 2, first), (4_000, 1, second)]
    met = trigger(driver).detail
    assert (met["state"], met["blocked_by"]) == ("Skipped", second)
    (event,) = rendered_events(driver.db, run_id=met["run_id"], limit=2)
    assert event.evidence == f"run {second} is unfinished"


def test_without_a_slot_holder_the_oldest_concurrent_run_is_the_blocker() -> None:
    driver = policy("allow", max_concurrent=2)
    made = due(driver, 1_000, 2_000, 3_000)
    due(driver, 4_000)
    assert blockers(driver) == [(3_000, 2, made[0])]
    assert driver.do(Materialise(SCHEDULE, *_plan(driver, 5_000))).kind == "done"
    assert blockers(driver) == [(3_000, 2, made[0]), (5_000, 1, None)], "a missed occurrence has no blocker"


def _plan(driver: CheckpointDriver, at_ms: int) -> tuple[int, int, int, tuple[Missed, ...], tuple[int, ...]]:
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    driver.now_ms = at_ms
    return found.definition_revision, found.watermark_ms, at_ms, (Missed(at_ms, at_ms, 1, "missed_window"),), ()
