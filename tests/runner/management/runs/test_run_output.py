"""The route for a job's output accepts every attempt number that can exist.

A forced backfill or a restore numbers the next attempt far above the last, so that it cannot repeat a lost attempt's
number. Each case gives a stored attempt such a number, and requests its output.
"""

import pytest

from tests.support import incident
from tests.support.management import decoded


@pytest.mark.parametrize("attempt", [1_001, 1_000_001, 2**31 - 1])
async def test_output_is_readable_after_a_forced_backfill_or_restore(attempt):
    scenario = incident.build_incident()
    owner, _ = incident.voters(scenario.db)
    run_id = scenario.runs["failed"]
    scenario.db.execute("UPDATE attempts SET n = ? WHERE run_id = ? AND n = 1", (attempt, run_id))
    reply = await owner.ask("GET", f"/v1/runs/{run_id}/output", attempt=str(attempt))
    assert reply.status == 200
    assert decoded(reply)["attempt"] == attempt
    assert (await owner.ask("GET", f"/v1/runs/{run_id}/output", attempt=str(2**31))).status == 400
