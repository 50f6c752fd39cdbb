"""The checkpoint's cache changes no result."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from fencepost.cluster.storage.sqlite import open_reader, open_writer
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.tables import cache
from tests.explore.simulate.twins import find_divergence
from tests.support.checkpoint import CLUSTER, SCHEDULE, CheckpointDriver, owned_checkpoint, spec
from tests.support.jobs import submit
from tests.support.scenarios import SCENARIO_FILES, run_scenario


def commands_of(path: Path, monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    return record_commands(lambda: run_scenario(path.read_text()), monkeypatch)


def record_commands(scenario: Callable[[], object], monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    commands: list[bytes] = []
    apply = Checkpoint.apply

    def noted(machine: Checkpoint, db: sqlite3.Connection, command: bytes) -> object:
        commands.append(command)
        return apply(machine, db, command)

    with monkeypatch.context() as patch:
        patch.setattr(Checkpoint, "apply", noted)
        scenario()
    assert len(commands) > 2
    return commands


@pytest.mark.parametrize("path", SCENARIO_FILES, ids=lambda path: path.stem)
def test_scenario_results_do_not_depend_on_the_cache(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert find_divergence(CLUSTER, commands_of(path, monkeypatch)) is None


def test_the_cache_is_bounded_without_affecting_results(monkeypatch: pytest.MonkeyPatch) -> None:
    stories = [commands_of(path, monkeypatch) for path in SCENARIO_FILES[-3:]]
    monkeypatch.setattr(cache, "MAX_CACHED", 2)
    assert [find_divergence(CLUSTER, each) for each in stories] == [None] * 3
    driver = owned_checkpoint(*(spec(f"s{n}", schedule_id=f"id{n}") for n in range(9)))
    driver.now_ms = 1_000
    for n in range(9):
        driver.materialise(1_000, name=f"s{n}")
        known = driver.machine._cache
        assert known is not None
        assert known._cached.size <= 2


def test_reads_without_a_command_do_not_grow_the_cache(monkeypatch):
    monkeypatch.setattr(cache, "MAX_CACHED", 2)
    driver = owned_checkpoint(*(spec(f"s{n}", schedule_id=f"id{n}") for n in range(9)))
    names = [driver.machine.schedules(driver.db, ["missing", f"id{n}"])[0].spec.name for n in range(9)]
    assert names == [f"s{n}" for n in range(9)]
    assert driver.machine._cache._cached.size <= 3


def test_a_read_does_not_evict_unflushed_changes(monkeypatch):
    driver = owned_checkpoint()
    rows = driver.machine._cache
    rows.update_schedule(SCHEDULE, revision=9, watermark_ms=7_000)
    monkeypatch.setattr(cache, "MAX_CACHED", 0)
    assert driver.machine.schedules(driver.db, [SCHEDULE])[0].watermark_ms == 7_000


def test_an_uncommitted_claim_is_not_published(tmp_path: Path) -> None:
    path = tmp_path / "checkpoint.db"
    with closing(open_writer(path, "NORMAL", create=True)) as db, closing(open_reader(path)) as reader:
        driver = CheckpointDriver(db=db)
        driver.acquire()
        driver.apply(spec(overlap="allow"))
        first, second = driver.create_run(1_000), driver.create_run(2_000)
        driver.machine.committed()

        def open_run_ids() -> list[str]:
            by_worker = driver.machine.open_attempts(reader)
            return [run_id for of_worker in by_worker.values() for run_id, _ in of_worker]

        assert open_run_ids() == []
        db.execute("BEGIN")
        driver.claim(first)
        assert open_run_ids() == []
        db.execute("COMMIT")
        driver.machine.committed()
        assert open_run_ids() == [first]
        db.execute("BEGIN")
        driver.claim(second)
        db.execute("SAVEPOINT trial")
        driver.cancel(first)
        db.execute("ROLLBACK TO trial")
        driver.machine.clear_caches()
        assert open_run_ids() == [first], "the uncommitted claim is not published"
        db.execute("COMMIT")
        driver.machine.committed()
        assert open_run_ids() == [first, second]


def test_a_full_cache_keeps_running_runs_and_the_oldest_pending_ones(monkeypatch):
    driver = owned_checkpoint(*(spec(f"s{n}", schedule_id=f"id{n}") for n in range(9)))
    driver.now_ms = 9_000
    run_ids = [driver.materialise(1_000 + n, name=f"s{n}").detail["runs"][0] for n in range(9)]
    monkeypatch.setattr(cache, "MAX_CACHED", 12)
    driver.claim(run_ids[8])
    cached = driver.machine._cache._cached
    assert set(cached.runs) == {run_ids[8], run_ids[0], run_ids[1]}
    assert set(cached.schedules) == {"id8", "id0", "id1"}


def test_overlap_limits_hold_after_the_cache_is_trimmed(monkeypatch):
    driver = owned_checkpoint(*(spec(f"s{n}", schedule_id=f"id{n}", overlap="skip") for n in range(9)))
    driver.now_ms = 1_000
    run_ids = [driver.materialise(1_000, name=f"s{n}").detail["runs"][0] for n in range(9)]
    monkeypatch.setattr(cache, "MAX_CACHED", 12)
    driver.claim(run_ids[8])
    driver.now_ms = 2_000
    assert [driver.materialise(2_000, name=f"s{n}").detail["runs"] for n in (8, 0, 4)] == [[], [], []]


def run_attempt(driver, run_id, n=1, *, succeeded=True):
    driver.claim(run_id, n)
    driver.admit(run_id, n, reservation=f"x{n}")
    driver.finish(run_id, n, succeeded=succeeded)


def test_a_finished_job_is_evicted_unlike_a_waiting_job_or_a_schedule():
    driver = owned_checkpoint()
    driver.finish(driver.admitted())
    waiting, succeeded, failed, cancelled = (submit(driver, name).detail["run_id"] for name in "abcd")
    driver.cancel(cancelled)
    run_attempt(driver, succeeded)
    run_attempt(driver, failed, succeeded=False)
    cached = driver.machine._cache._cached
    assert set(cached.runs) == set(cached.attempts) == {waiting}
    assert set(cached.schedules) == set(cached.queue_counts) == {SCHEDULE, driver.run(waiting).schedule_id}


def test_evicting_a_job_changes_no_later_result(monkeypatch):
    def resubmit_and_rerun():
        driver = owned_checkpoint()
        run_id = submit(driver).detail["run_id"]
        run_attempt(driver, run_id, succeeded=False)
        assert not submit(driver).detail["created"]
        driver.do(Rerun(driver.operation(), run_id))
        run_attempt(driver, run_id, 2)
        assert driver.states(run_id) == ("Succeeded", "Failed", "Succeeded")

    assert find_divergence(CLUSTER, record_commands(resubmit_and_rerun, monkeypatch)) is None
