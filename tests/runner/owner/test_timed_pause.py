"""The owner ends a `disable --until` without being asked."""

import asyncio

from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from tests.support.clock import simulate
from tests.support.runner import operation, running, tick, voter


def test_planning_resumes_with_the_occurrence_at_the_end_of_the_pause():
    async def scenario():
        one = voter()
        async with running(one):
            spec = tick(every_s=10, overlap="allow")
            await one.apply(spec)
            await asyncio.sleep(12)
            first_ms = one.runs()[0].scheduled_for_ms
            pause = SetEnabled(operation("pause"), spec.namespace, spec.name, enabled=False, until_ms=first_ms + 30_000)
            assert (await one.runner.submit(pause)).kind == "done"
            await asyncio.sleep(42)
            assert sorted(run.scheduled_for_ms - first_ms for run in one.runs()) == [0, 30_000, 40_000]

    simulate(scenario)
