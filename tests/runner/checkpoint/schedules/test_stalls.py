"""The search for stalls finds a schedule under each overlap policy, although each leaves different rows."""

import pytest

from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.schedules import stalls
from tests.support.checkpoint import SCHEDULE, owned_checkpoint, spec


@pytest.mark.parametrize(("overlap", "unfinished"), [("skip", 1), ("queue_all", 5), ("cancel_previous", 1)])
def test_a_run_that_never_starts_blocks_its_schedule(overlap, unfinished):
    driver = owned_checkpoint(spec(overlap=overlap, deadline_s=3_600))
    for minute in range(1, 6):
        driver.now_ms = minute * 60_000
        driver.materialise(driver.now_ms)
    assert queries.count_open_runs(driver.db, SCHEDULE) == unfinished
    driver.now_ms += 2 * 60_000
    found = slices.complete(driver.db, stalls.scan_stalls(None, driver.now_ms, limit=9))
    assert [(schedule_id, stall.kind) for _, schedule_id, stall in found] == [(SCHEDULE, "blocked")]
