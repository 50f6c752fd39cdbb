"""The owner ends a `disable --until` without being asked."""

import asyncio

from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, operation, running, tick, trigger_run, voter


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


def test_a_held_run_costs_no_commands_and_starts_when_the_pause_ends():
    async def scenario():
        one = voter()
        async with running(one):
            spec = tick(every_s=3_600)
            await one.apply(spec)
            run_id = await trigger_run(one)
            until_ms = one.runs()[0].created_ms + 30_000
            pause = SetEnabled(operation("pause"), spec.namespace, spec.name, False, until_ms=until_ms, hold=True)
            assert (await one.runner.submit(pause)).kind == "done"
            worker, before = FakeWorker(one), len(one.log.commands)
            for _ in range(25):
                await worker.poll(1.0)
            assert (one.attempts(), len(one.log.commands)) == ([], before)
            await asyncio.sleep(5)
            assert (await worker.launched()).binding.run_id == run_id

    simulate(scenario)
