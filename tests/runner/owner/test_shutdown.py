"""A stopping owner transfers leadership at once or, if it cannot, first waits for running jobs."""

import asyncio

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.ports import PeerStatus
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, Trigger
from tests.support.clock import simulate
from tests.support.fake_node import HEALTHY
from tests.support.runner import FakeWorker, Voter, cancel, elapsed_s, operation, running, tick, trigger_run, voter


async def stopped(one: Voter) -> float:
    """Stop and return how long that took."""
    begun_s = elapsed_s()
    await one.runner.stand_down("stopping")
    return elapsed_s() - begun_s


def test_with_a_successor_leadership_moves_at_once_despite_running_jobs() -> None:
    async def scenario() -> None:
        one = voter()
        one.node.others = HEALTHY
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one)
            await worker.launched()
            assert await stopped(one) < 0.1
            assert one.node.transfers == [2.0]
            assert (await worker.poll_non_owner()).owner == "node2", "it says who owns until it exits"

    simulate(scenario)


def test_without_a_successor_reports_are_accepted_and_nothing_new_starts() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600), tick("quick"), tick("waiting", 3_600))
            worker = FakeWorker(one, slots=2)
            await trigger_run(one)
            claim = await worker.launched()
            async with asyncio.TaskGroup() as group:
                stopping = group.create_task(stopped(one))
                await asyncio.sleep(0.2)
                made = len(one.runs())
                for op in (
                    Trigger(operation("t9"), "demo", "waiting"),
                    SetEnabled(operation("d9"), "demo", "quick", enabled=False),
                ):
                    with pytest.raises(NotApplied) as refused:
                        await one.runner.submit(op)
                    assert refused.value.why is NotAppliedReason.CLOSED
                await asyncio.sleep(5)
                assert len(one.runs()) == made, "nothing is materialised"
                assert (await worker.poll()).claims == []
                assert not stopping.done()
                assert (await worker.permit(claim)).kind == "granted", "admission is open"
                assert (await worker.report(worker.finish(claim))).kind == "recorded"
                begun_s = elapsed_s()
            assert elapsed_s() - begun_s < 0.5, "it waits no longer than there is something to wait for"
            assert one.node.transfers == [2.0]

    simulate(scenario)


def test_earlier_claims_are_still_permitted_and_cancels_complete() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick("a", 3_600), tick("b", 3_600))
            worker = FakeWorker(one, slots=2)
            first = await trigger_run(one, "ta", "a")
            running_one = await worker.launched()
            await trigger_run(one, "tb", "b")
            claimed = await worker.claim()
            worker.hold(claimed)
            async with asyncio.TaskGroup() as group:
                stopping = group.create_task(stopped(one))
                await asyncio.sleep(0.2)
                assert (await worker.permit(claimed, "x2")).kind == "granted"
                await cancel(one, first)
                assert [stop.run_id for stop in (await worker.poll()).stops] == [first]
                assert (await worker.report(worker.stopped(running_one))).kind == "recorded"
                await asyncio.sleep(1)
                assert not stopping.done()
                await worker.report(worker.finish(claimed))
            assert sorted(one.states()) == ["Cancelled", "Succeeded"]

    simulate(scenario)


def test_the_wait_ends_after_30_s_with_a_successor_or_on_lost_leadership() -> None:
    async def scenario() -> None:
        for after_s, ending in ((30.0, None), (7.0, "successor"), (3.0, "deposed")):
            one = voter()
            async with running(one):
                await one.apply(tick(every_s=3_600))
                await trigger_run(one)
                await FakeWorker(one).launched()
                async with asyncio.TaskGroup() as group:
                    stopping = group.create_task(stopped(one))
                    await asyncio.sleep(after_s - 0.5)
                    assert not stopping.done()
                    await asyncio.sleep(0.5)
                    if ending == "successor":
                        one.node.others = HEALTHY
                    elif ending == "deposed":
                        one.node.depose("node2")
                assert stopping.result() == pytest.approx(after_s, abs=0.3)

    simulate(scenario)


def test_a_claim_that_was_committed_in_the_last_turn_is_waited_for() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            await worker.poll()
            await trigger_run(one)
            while not one.attempts():  # noqa: ASYNC110 -- virtual time: up to the very commit of the claim
                await asyncio.sleep(0.0005)
            async with asyncio.TaskGroup() as group:
                stopping = group.create_task(stopped(one))
                claim = await worker.claim()
                worker.hold(claim)
                assert (await worker.permit(claim)).kind == "granted"
                await asyncio.sleep(2)
                assert not stopping.done()
                await worker.report(worker.finish(claim))

    simulate(scenario)


def test_handed_over_attempts_are_not_waited_for() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            run_id = await trigger_run(one)
            worker = FakeWorker(one)
            await worker.launched()
            await worker.report(worker.handed_over(run_id))
            assert await stopped(one) < 0.3
            assert one.states() == ["Active"]

    simulate(scenario)


def test_an_owner_without_open_work_or_that_never_owned_stops_at_once() -> None:
    async def scenario() -> None:
        one, two = voter(), voter(name="node2")
        two.node.others = [PeerStatus("node1", False, 1)]
        async with running(one, two):
            await one.apply(tick(every_s=3_600))
            await asyncio.sleep(0.1)
            assert await stopped(one) < 0.3
            assert await stopped(two) < 0.1

    simulate(scenario)
