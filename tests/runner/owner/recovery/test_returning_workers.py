"""A returning worker resumes attempts that were lost or handed over, under any owner."""

import asyncio

import pytest

from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.runner import FakeWorker, Voter, cancel, running, tick, trigger_run, voter


async def launched(one: Voter) -> tuple[FakeWorker, str]:
    """Return a worker and the run that it works on."""
    await one.apply(tick(every_s=3_600))
    worker = FakeWorker(one)
    await trigger_run(one)
    claim = await worker.launched()
    return worker, claim.binding.run_id


def next_life(worker: FakeWorker, *, observable: bool = True) -> FakeWorker:
    """Return the next start of a worker, which found its work running."""
    held = {key: type(row)(row.run_id, row.attempt, "accepted", observable) for key, row in worker.held.items()}
    return FakeWorker(worker.voter, incarnation="i2", life=worker.life + 1, held=held, slots=0)


@pytest.mark.parametrize("restarted", [False, True])
def test_a_run_is_active_again_once_its_worker_returns_and_observes_it(*, restarted: bool) -> None:
    """It was cut off, stood still, or was killed and started again."""

    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker, run_id = await launched(one)
            await asyncio.sleep(40)
            assert one.states() == ["Unknown"]
            back = next_life(worker) if restarted else worker
            await back.poll()
            assert one.states() == ["Active"]
            await asyncio.sleep(25)
            await back.poll()
            await back.report(back.finish_of(run_id))
            assert one.states() == ["Succeeded"]

    simulate(scenario)


def test_a_run_stays_unknown_if_its_returned_worker_cannot_observe_it() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker, _ = await launched(one)
            await asyncio.sleep(40)
            await next_life(worker, observable=False).poll()
            assert one.states() == ["Unknown"]

    simulate(scenario)


def test_a_worker_that_dies_after_reattaching_is_lost_under_the_next_owner() -> None:
    async def scenario() -> None:
        one, two = voter(log := FakeLog()), voter(log, name="node2")
        async with running(one, two):
            worker, run_id = await launched(one)
            await worker.report(worker.handed_over(run_id))
            await asyncio.sleep(60)
            assert one.states() == ["Active"]
            await next_life(worker).poll()
            one.node.depose("node2")
            two.node.elect()
            await two.wait_until_owner()
            await asyncio.sleep(29)
            assert two.states() == ["Active"]
            await asyncio.sleep(3)
            assert two.states() == ["Unknown"]

    simulate(scenario)


def test_a_stop_deadline_restarts_when_a_handed_over_worker_returns() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker, run_id = await launched(one)
            await worker.report(worker.handed_over(run_id))
            await cancel(one, run_id)
            await asyncio.sleep(300)
            back = next_life(worker)
            assert [stop.run_id for stop in (await back.poll()).stops] == [run_id]
            for _ in range(7):
                await asyncio.sleep(5)
                await back.poll()
            (attempt,) = one.attempts()
            assert (attempt.state.value, attempt.unresolved) == ("Cancelling", False)
            await back.report(back.stopped_of(run_id, 1))
            assert one.states() == ["Cancelled"]

    simulate(scenario)
