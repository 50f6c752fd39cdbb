"""The cost of the owner's turn is independent of the backlog. It is counted in SQLite steps, not timed."""

import pytest

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.turn_view import TurnQuery, read_view
from tests.support.checkpoint import CheckpointDriver, spec

A_CALL = 10  # steps of SQLite's machine


def steps_of_a_look(waiting: int, *, looks: bool) -> int:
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
        check_health=looks,
    )
    calls = 0

    def count() -> int:
        nonlocal calls
        calls += 1
        return 0

    driver.db.set_progress_handler(count, A_CALL)
    read_view(driver.db, wants, driver.machine)
    return A_CALL * calls


@pytest.mark.parametrize("looks", [False, True])
@pytest.mark.slow
def test_a_turn_reads_the_same_with_thousands_of_waiting_runs(looks: bool) -> None:
    assert steps_of_a_look(500, looks=looks) <= steps_of_a_look(20, looks=looks) + 10 * A_CALL
