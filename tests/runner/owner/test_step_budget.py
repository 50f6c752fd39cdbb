"""The owner's own work keeps to the budget of `management/test_step_budget.py`: a takeover, planning and claims."""

import asyncio

import pytest

from fencepost.runner.checkpoint.tables import queries
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.large_site import large_site
from tests.support.runner import FakeWorker, running, voter
from tests.support.step_meter import metering_tables

MAX_SQL_STEPS = 100_000
"""A takeover lists 5,000 schedules in one step, which takes about 80,000."""


@pytest.mark.parametrize("scale", [1, pytest.param(7, marks=pytest.mark.exhaustive)])
def test_a_new_owner_plans_and_claims_within_the_budget(scale):
    async def scenario():
        site = await large_site(paused=1_000 * scale, failed=2_000 * scale, late=2_000 * scale, unplanned=1_200 * scale)
        one = voter(FakeLog())
        site.db.backup(one.log.db)
        one.log.machine.clear_caches()
        one.clock.step_ms = site.clock.now_ms
        with metering_tables(one.log.db) as meter:
            async with running(one):
                worker = FakeWorker(one)
                await worker.report(worker.finish(await worker.launched()))
                await asyncio.sleep(30)
        assert queries.counts_by_state(one.log.db)["Pending"] == 3_200 * scale - 1
        meter.assert_within_budget("the owner", MAX_SQL_STEPS)

    simulate(scenario)
