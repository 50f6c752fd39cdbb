"""`on_unknown = "release"`: an Unknown run stays recorded, holds no slot and is never retried automatically."""

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import PoolSpec, Retry, Throttle
from fencepost.worker.protocol import CannotTell
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, owned_checkpoint, spec

DAY_MS = 24 * HOUR_MS


def released(**changes: object) -> tuple[CheckpointDriver, str]:
    """Return a checkpoint, and a run of it that was given up."""
    driver = CheckpointDriver()
    driver.acquire()
    schedule = spec(**{"on_unknown": "release", "pool": "one", **changes})
    assert driver.apply(schedule, pools=(PoolSpec("one", 1),)).kind == "done"
    run_id = driver.create_run()
    driver.claim(run_id, authorities=("one",))
    driver.admit(run_id)
    driver.lose(run_id)
    assert driver.states(run_id) == ("Unknown", "Unknown")
    return driver, run_id


def next_run(driver: CheckpointDriver) -> str:
    (run_id,) = driver.materialise(driver.now_ms).detail["runs"]
    return run_id


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "allow"])
def test_the_next_run_starts_despite_a_released_run(overlap: str) -> None:
    driver, _ = released(overlap=overlap, **({"max_concurrent": 1} if overlap == "allow" else {}))
    driver.now_ms = 2_000
    later = next_run(driver)
    assert driver.claimable() == [later]
    assert driver.claim(later, authorities=("one",)).kind == "claimed", "a released run frees its pool slot"


def test_a_released_runs_real_result_is_still_recorded() -> None:
    driver, run_id = released()
    driver.now_ms = 2_000
    driver.finish(run_id)
    assert driver.states(run_id) == ("Succeeded", "Succeeded")
    assert driver.run(run_id).ended_ms == 2_000


def test_a_released_runs_retry_waits_for_the_slot() -> None:
    driver, run_id = released(retry=Retry(attempts=2))
    driver.now_ms = 2_000
    later = next_run(driver)
    driver.claim(later, authorities=("one",))
    driver.finish(run_id, succeeded=False)
    assert driver.states(run_id) == ("Pending", "Failed")
    assert driver.claimable() == []
    driver.admit(later)
    driver.finish(later)
    driver.now_ms += 1_000
    assert driver.claimable() == [run_id]


def test_a_released_runs_retry_takes_a_free_slot() -> None:
    driver, run_id = released(retry=Retry(attempts=2))
    driver.finish(run_id, succeeded=False)
    assert driver.run(run_id).holds_slot


def test_a_cancel_or_later_report_does_not_undo_a_release() -> None:
    driver, run_id = released()
    assert driver.report(CannotTell, run_id, alive=True).kind == "evidence"
    driver.cancel(run_id)
    assert driver.states(run_id) == ("Cancelling", "Cancelling")
    driver.now_ms = 2_000
    assert driver.claim(next_run(driver), authorities=("one",)).kind == "claimed"


def test_a_released_run_is_pruned_but_a_held_unknown_run_is_not() -> None:
    for on_unknown, stays in (("release", False), ("hold", True)):
        driver, run_id = released(on_unknown=on_unknown, retention_s=3_600)
        driver.now_ms = DAY_MS
        schedule = queries.schedule_named(driver.db, "demo", "tick")
        assert schedule is not None
        driver.do(Prune(schedule.schedule_id, DAY_MS, 100))
        assert (queries.run(driver.db, run_id) is not None) is stays


def test_a_released_run_is_kept_while_it_occupies_a_slot_of_its_group() -> None:
    driver, run_id = released(group="a", retention_s=3_600)
    driver.now_ms = DAY_MS
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    for pool, stays in ((PoolSpec("one", 1, Throttle(group_limit=1)), True), (PoolSpec("one", 1), False)):
        assert driver.apply(pools=(pool,)).kind == "done"
        driver.do(Prune(schedule.schedule_id, DAY_MS, 100))
        assert (queries.run(driver.db, run_id) is not None) is stays


def test_a_cancelling_run_is_not_released() -> None:
    driver = owned_checkpoint(spec(on_unknown="release"))
    run_id = driver.admitted(1_000)
    driver.cancel(run_id)
    driver.lose(run_id)
    assert driver.states(run_id) == ("Cancelling", "Cancelling")
    driver.now_ms = 2_000
    assert driver.materialise(2_000).detail["runs"] == []
