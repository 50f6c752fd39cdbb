"""The cost of the owner's turn is independent of the backlog. It is counted in SQLite steps, not timed."""

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.waiting import read_waiting
from fencepost.runner.owner.turn_view import TurnQuery, read_view
from fencepost.runner.schedule_spec import At
from fencepost.worker.protocol import TaskTarget
from tests.support.checkpoint import CheckpointDriver, spec

A_CALL = 10  # steps of SQLite's machine


def steps_of_a_look(waiting: int) -> int:
    """Count what one turn reads while so many runs wait for a worker."""
    driver = CheckpointDriver()
    driver.acquire()
    names = [f"s{n}" for n in range(waiting)]
    driver.apply(*(spec(name, schedule_id=name) for name in names))
    driver.now_ms = 1_000
    for name in names:
        driver.materialise(1_000, name=name)
    assert queries.counts_by_state(driver.db)["Pending"] == waiting
    nothing = frozenset[tuple[str, str]]()
    wants = TurnQuery(
        driver.now_ms,
        edited=nothing,
        enabled=False,
        schedules=(),
        available_workers=(),
        served_s=0.0,
        poll_s=5.0,
        scan_cursors={},
    )
    calls = 0

    def count() -> int:
        nonlocal calls
        calls += 1
        return 0

    driver.db.set_progress_handler(count, A_CALL)
    read_view(driver.db, wants, driver.machine)
    return A_CALL * calls


def test_a_turn_reads_the_same_with_thousands_of_waiting_runs() -> None:
    assert steps_of_a_look(500) <= steps_of_a_look(20) + 10 * A_CALL


def test_a_slice_of_the_survey_reads_the_same_however_much_work_there_is():
    def steps(jobs, source):
        driver = CheckpointDriver()
        driver.acquire()
        driver.apply(*(spec(f"s{n}", schedule_id=f"s{n}") for n in range(jobs)))
        for n in range(2 * jobs):
            job = spec(f"job:{n}", trigger=At((0,)), schedule_id=f"j{n}", target=TaskTarget("mail", {"to": n}))
            driver.do(SubmitJob(Operation("app", f"job{n}", "digest"), job, 60_000 * (n % 2), bounded=False))
        db, calls = driver.db, []
        db.set_progress_handler(lambda: calls.append(1), A_CALL)
        found, _ = read_waiting(db, (source, -1, ""), 5, driver.now_ms)
        assert len(found) == 5
        return len(calls)

    for source in (0, 1, 3):  # schedules, Pending runs, and jobs that are not due
        assert steps(100, source) <= steps(10, source) + 2
