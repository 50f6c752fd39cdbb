import pytest

from fencepost.runner import ids, schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled
from fencepost.runner.checkpoint.records import RunState, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import CommandTarget
from tests.support.checkpoint import CLUSTER, HOUR_MS, SCHEDULE, CheckpointDriver, owned_checkpoint, spec
from tests.support.history import read_history


def skips(driver: CheckpointDriver) -> list[tuple[int, int, int, str]]:
    found = read_history(driver.db, state=RunState.SKIPPED, limit=50)
    return [(s.first_ms, s.last_ms, s.count, s.reason) for s in reversed(found) if isinstance(s, SkipRange)]


def slot(driver: CheckpointDriver) -> str | None:
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    return schedule.slot_run_id


def missed(first_ms: int, last_ms: int, count: int) -> schedule_spec.Missed:
    return schedule_spec.Missed(first_ms=first_ms, last_ms=last_ms, count=count, reason="missed_window")


def test_the_first_run_of_a_batch_takes_the_slot_and_the_others_queue() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 3_000
    first, second, third = driver.materialise(1_000, 2_000, 3_000).detail["runs"]
    assert [driver.run(each).holds_slot for each in (first, second, third)] == [True, False, False]
    assert driver.claimable() == [first]
    assert driver.claim(second).reason == "slot_held"
    driver.claim(first)
    driver.admit(first)
    driver.finish(first)
    assert slot(driver) == second, "the slot is passed on in the commit that frees it"
    driver.cancel(second)
    assert slot(driver) == third
    driver.cancel(third)
    assert slot(driver) is None


def test_cancelling_a_queued_run_does_not_move_the_slot() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 2_000
    first, second = driver.materialise(1_000, 2_000).detail["runs"]
    assert driver.cancel(second).detail["state"] == "Cancelled"
    assert slot(driver) == first


def test_a_slot_held_by_an_earlier_batch_skips_each_occurrence() -> None:
    driver = owned_checkpoint()
    driver.create_run(1_000)
    driver.now_ms = 4_000
    result = driver.materialise(2_000, 3_000, 4_000)
    assert (result.detail["runs"], result.detail["overlap"]) == ([], 3)
    assert skips(driver) == [(2_000, 4_000, 3, "overlap")]
    assert queries.counts_by_state(driver.db)["Skipped"] == 3


@pytest.mark.parametrize("state", ["retry", "Unknown", "Cancelling"])
def test_the_slot_is_held_while_a_run_is_retrying_unknown_or_cancelling(state: str) -> None:
    driver = owned_checkpoint(spec(retry=schedule_spec.Retry(attempts=2)))
    run_id = driver.admitted()
    {"retry": lambda: driver.finish(run_id, succeeded=False), "Unknown": lambda: driver.lose(run_id)}.get(
        state, lambda: driver.cancel(run_id)
    )()
    driver.now_ms = 2_000
    assert driver.materialise(2_000).detail["overlap"] == 1
    assert slot(driver) == run_id


def test_skips_coalesce_only_with_the_preceding_occurrence() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    for now_ms in (2_000, 3_000):
        driver.now_ms = now_ms
        driver.materialise(now_ms)
    driver.finish(run_id)
    driver.now_ms = 4_000
    second = driver.materialise(4_000).detail["runs"][0]
    driver.now_ms = 5_000
    driver.materialise(5_000)
    assert skips(driver) == [(2_000, 3_000, 2, "overlap"), (5_000, 5_000, 1, "overlap")]
    driver.cancel(second)
    driver.now_ms = 5 * HOUR_MS
    driver.materialise(missed=(missed(6_000, 9_000, 4),))
    driver.now_ms = 6 * HOUR_MS
    driver.materialise(missed=(missed(5 * HOUR_MS + 1_000, 5 * HOUR_MS + 2_000, 2),))
    assert skips(driver)[2:] == [(6_000, 5 * HOUR_MS + 2_000, 6, "missed_window")]


def test_skips_do_not_coalesce_across_an_edit_or_a_pause() -> None:
    driver = owned_checkpoint()
    driver.create_run(1_000)
    for now_ms, change in ((2_000, None), (3_000, "edit"), (4_000, "pause")):
        driver.now_ms = now_ms
        if change == "edit":
            driver.apply(spec(trigger=schedule_spec.Every(interval_s=2)))
        if change == "pause":
            for enabled in (False, True):
                operation = driver.operation()
                driver.do(SetEnabled(operation=operation, namespace="demo", name="tick", enabled=enabled))
        driver.now_ms += 500
        driver.materialise(driver.now_ms)
    assert [count for _, _, count, _ in skips(driver)] == [1, 1, 1]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"schedule_id": "nobody"}, "no_such_schedule"),
        ({"schedule_revision": 99}, "stale_plan"),
        ({"after_ms": 1}, "stale_plan"),
        ({"until_ms": 10_001}, "not_yet"),
        ({"due": (0,)}, "malformed_plan"),
        ({"due": (2_000, 2_000)}, "malformed_plan"),
        ({"due": (3_000, 2_000)}, "malformed_plan"),
        ({"due": (9_001,), "until_ms": 9_000}, "malformed_plan"),
        ({"until_ms": -1}, "malformed_plan"),
        ({"missed": (missed(5_000, 4_000, 2),)}, "malformed_plan"),
        ({"missed": (missed(4_000, 4_000, 2),)}, "malformed_plan"),
        ({"missed": (missed(4_000, 4_001, 3),)}, "malformed_plan"),
        ({"missed": (missed(4_000, 5_000, 1),)}, "malformed_plan"),
        ({"missed": (missed(4_000, 5_000, 2),), "due": (5_000,)}, "malformed_plan"),
        ({"missed": (missed(4_000, 5_000, 2),), "due": (4_500,)}, "malformed_plan"),
        ({"missed": (missed(6_000, 7_000, 2), missed(4_000, 5_000, 2))}, "malformed_plan"),
        ({"missed": (missed(9_000, 9_500, 2),), "due": (8_000,), "until_ms": 9_000}, "malformed_plan"),
        ({"due": (1_000, 2_000), "caught_up": 3}, "malformed_plan"),
        ({"due": (1_000,), "caught_up": -1}, "malformed_plan"),
        ({"due": (1_000, 2_000), "starts_ms": (1_000,)}, "malformed_plan"),
        ({"starts_ms": (1_000,)}, "malformed_plan"),
        ({"due": (1_000,), "starts_ms": (999,)}, "malformed_plan"),
        ({"due": (1_000,), "starts_ms": (1_501,)}, "malformed_plan"),
    ],
)
def test_an_invalid_plan_changes_nothing(changes: dict[str, object], reason: str) -> None:
    driver = owned_checkpoint(spec(jitter_ms=500))
    driver.now_ms = 10_000
    result = driver.materialise(**changes)  # type: ignore[arg-type]  # each case is its own mixture
    assert (result.kind, result.reason, result.changed) == ("refused", reason, ())
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    assert schedule.watermark_ms == 0
    assert sum(queries.counts_by_state(driver.db).values()) == 0


def test_skips_may_be_interleaved_with_runs() -> None:
    driver = owned_checkpoint(spec(jitter_ms=500, catch_up=schedule_spec.CatchUp(window_s=1, policy="all")))
    driver.now_ms = 70_000
    excluded = schedule_spec.Missed(2_000, 2_000, 1, "excluded")
    first, second, third = driver.materialise(
        1_500, 3_000, 70_000, missed=(missed(1_000, 1_400, 2), excluded), caught_up=2, starts_ms=(1_500, 3_500, 70_001)
    ).detail["runs"]
    assert skips(driver) == [(1_000, 1_400, 2, "missed_window"), (2_000, 2_000, 1, "excluded")]
    found = [driver.run(each) for each in (first, second, third)]
    assert [run.not_before_ms for run in found] == [1_500, 3_500, 70_001]
    assert [run.scheduled_for_ms for run in found] == [1_500, 3_000, 70_000]
    assert [run.caught_up for run in found] == ["all", "all", None]
    assert [run.start_deadline_ms for run in found] == [61_501, 63_001, 130_001], (
        "every run has at least a minute to start"
    )
    driver.now_ms = 71_000
    driver.materialise(missed=(schedule_spec.Missed(71_000, 71_000, 1, "excluded"),))
    driver.now_ms = 73_000
    later = (
        schedule_spec.Missed(72_000, 72_000, 1, "missed_window"),
        schedule_spec.Missed(73_000, 73_000, 1, "excluded"),
    )
    driver.materialise(missed=later)
    assert [count for _, _, count, _ in skips(driver)] == [2, 1, 1, 1, 1], (
        "a skip for another reason separates two ranges"
    )


def test_a_run_starts_when_its_jitter_says_and_closes_when_its_window_does() -> None:
    driver = owned_checkpoint(spec(jitter_ms=90_000, catch_up=schedule_spec.CatchUp(window_s=90)))
    driver.now_ms = 1_000
    (run_id,) = driver.materialise(1_000, starts_ms=(91_000,)).detail["runs"]
    assert (driver.claimable(), driver.claim(run_id).reason) == ([], "not_due")
    driver.now_ms = 91_000
    assert driver.claimable() == [run_id], "the end of the window is inclusive"
    driver.now_ms += 1
    assert driver.claim(run_id).reason == "window_passed"


def test_the_same_batch_from_two_owners_is_materialised_once() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 1_000
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    plan = Materialise(SCHEDULE, schedule.definition_revision, 0, 1_000, (), (1_000,))
    assert driver.do(plan).kind == "done"
    driver.acquire("node2")
    assert driver.do(plan).reason == "stale_plan"
    assert sum(queries.counts_by_state(driver.db).values()) == 1


def test_an_occurrence_that_has_a_row_is_not_made_again_even_behind_a_wrong_watermark() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run(1_000)
    driver.execute_sql("UPDATE schedules SET watermark_ms = 0")
    assert driver.materialise(1_000).detail == {"runs": [], "overlap": 0, "missed": 0}
    assert driver.states(run_id) == ("Pending",)


def test_a_run_keeps_the_definition_it_was_created_from() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run(1_000)
    before = driver.run(run_id)
    driver.apply(spec(retry=schedule_spec.Retry(attempts=7), target=CommandTarget(argv=("false",))))
    after = driver.run(run_id)
    assert after == before
    assert queries.target(driver.db, after.digest).argv == ("true",)
    assert run_id == ids.run_id(CLUSTER, SCHEDULE, "1970-01-01T00:00:01Z", 1_000)
    assert after.start_deadline_ms == 1_000 + HOUR_MS + 1, "the end of the window is inclusive"


def test_a_disabled_schedule_plans_nothing() -> None:
    driver = owned_checkpoint()
    driver.do(SetEnabled(operation=driver.operation(), namespace="demo", name="tick", enabled=False))
    driver.now_ms = 1_000
    assert driver.materialise(1_000).reason == "disabled"


def test_a_queued_run_whose_window_closes_is_missed_and_the_slot_moves_on() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 3_000
    first, second, third = driver.materialise(1_000, 2_000, 3_000).detail["runs"]
    driver.now_ms = 1_000 + HOUR_MS
    assert (queries.expired_pending_run_ids(driver.db, driver.now_ms, 10), driver.claimable()) == ([], [first]), (
        "the end of the window is inclusive"
    )
    driver.now_ms = 2_000 + HOUR_MS + 1
    assert queries.expired_pending_run_ids(driver.db, driver.now_ms, 10) == [first, second]
    assert driver.claimable() == []
    assert driver.claim(first).reason == "window_passed"
    for run_id in (second, first):
        assert driver.do(CloseOp(run_id=run_id)).kind == "done"
        assert (driver.run(run_id).state, driver.run(run_id).reason) == (RunState.SKIPPED, "missed_window")
    assert driver.do(CloseOp(run_id=third)).reason == "window_open"
    assert driver.do(CloseOp(run_id=first)).reason == "illegal_move"
    assert slot(driver) == third
    assert driver.claimable() == [third]
