from tests.support.clock import simulate
from tests.support.cycles import leaving_no_cycles
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter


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
