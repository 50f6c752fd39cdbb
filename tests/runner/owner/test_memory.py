import asyncio
import gc
import weakref

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from tests.support.clock import simulate
from tests.support.cycles import leaving_no_cycles
from tests.support.runner import FakeWorker, operation, running, tick, trigger_run, voter


def test_the_turns_of_a_run_leave_no_reference_cycles():
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            with leaving_no_cycles():
                await trigger_run(one)
                await worker.report(worker.finish(await worker.launched()))
            assert one.states() == ["Succeeded"]

    simulate(scenario)


@pytest.mark.parametrize("why", [NotAppliedReason.NOT_LEADER, NotAppliedReason.EXPIRED, None])
def test_a_failed_turn_can_be_collected(why):
    """The traceback of the caller's error holds the turn, and through it the whole ownership."""

    async def fail_a_turn(one):
        one.node.fail = lambda _: NotApplied(why) if why else OutcomeUnknown()
        try:
            await one.runner.submit(Trigger(operation("t1"), "demo", "tick"))
        except (NotApplied, OutcomeUnknown) as error:
            return weakref.ref(error)
        pytest.fail("the trigger was applied")

    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            error = await fail_a_turn(one)
            await asyncio.sleep(5)
            await trigger_run(one)
            gc.collect()
            assert error() is None

    simulate(scenario)
