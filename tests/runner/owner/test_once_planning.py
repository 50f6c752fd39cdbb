"""The owner plans a schedule again once a resolution has given back one of its `max_runs`."""

import asyncio

from fencepost.models.once import Once
from fencepost.models.params import Param
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, operation, running, tick, voter


def test_planning_resumes_when_the_last_occurrence_is_skipped_and_not_needed():
    async def scenario():
        one = voter()
        async with running(one):
            params = {"dry_run": Param(default=False, type="boolean")}
            once = Once("payout", "year")
            await one.apply(tick(every_s=10, once=once, max_runs=1, overlap="queue_all", params=params))
            await one.runner.submit(Trigger(operation("t1"), "demo", "tick", params={"dry_run": True}))
            await asyncio.sleep(12)
            assert one.states() == ["Pending", "Pending"]
            worker = FakeWorker(one)
            await worker.report(worker.finish(await worker.launched()))
            claim = await worker.claim()
            assert (await worker.permit(claim)).kind != "granted"
            await asyncio.sleep(30)
            assert sorted(one.states()) == ["Skipped", "Succeeded"]
            await one.runner.submit(Resolve(operation("r1"), claim.binding.run_id, "not_needed"))
            await asyncio.sleep(10)
            assert sorted(one.states()) == ["Skipped", "Skipped", "Succeeded"]

    simulate(scenario)
