"""A worker that drains or is retired, on virtual time."""

import asyncio

import pytest

from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.protocol import (
    Poll,
    PollReply,
)
from tests.support.clock import VirtualLoop
from tests.support.fake_owner import Attempt, claim
from tests.support.worker import World
from tests.worker.test_worker import RUN


def test_drain_fences_unconsumed_attempts_and_leaves_long_work_running(loop: VirtualLoop, world: World) -> None:
    world.work_s = 500.0
    world.owner.ready = [("r1", 1)]

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.alive)
                world.owner.denial = "not_due"
                world.owner.ready = [("r2", 1)]
                await world.wait_until(lambda: ("r2", 1) in world.owner.attempts and len(worker.live) == 2)
                begun_s = loop.time()
                worker.drain()
            assert loop.time() - begun_s == pytest.approx(30.0)

    loop.run_until_complete(scenario())
    assert RUN in world.alive
    assert world.owner.attempts[("r2", 1)].state == "NotLaunched"
    assert world.owner.attempts[RUN].state == "Accepted"
    loop.run_until_complete(world.run_incarnation(lambda: world.owner.attempts[RUN].state != "Accepted"))
    assert world.owner.attempts[RUN].state == "Unknown"


@pytest.mark.parametrize("busy", [False, True])
def test_a_stopping_worker_reports_zero_capacity_at_once(loop: VirtualLoop, world: World, busy: bool) -> None:
    """Else the owner would claim for it what its held poll still offers to take."""
    world.work_s = 500.0
    world.owner.ready = [RUN] if busy else []

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: bool(world.sent) and (RUN in world.alive or not busy))
                await asyncio.sleep(1.5)
                begun_s, before = loop.time(), len(world.sent)
                worker.drain()
                await world.wait_until(lambda: len(world.sent) > before)
                assert loop.time() - begun_s < 0.1
                assert (world.sent[before].slots, world.sent[before].leaves) == (0, True)
                world.owner.ready = [("r2", 1)]
            assert busy or loop.time() - begun_s < 1.0

    loop.run_until_complete(scenario())
    assert world.owner.attempts.keys() == ({RUN} if busy else set())


def test_the_reply_to_a_full_workers_poll_does_not_acknowledge_its_shutdown(loop: VirtualLoop, world: World) -> None:
    """Reports offer slots too, so the owner may hold claims that only the reply to the announcement delivers."""
    world.work_s = 500.0
    world.owner.ready = [RUN]

    async def scenario() -> None:
        with world.worker(slots=1) as worker:

            def drain_with_the_stop(reply: PollReply) -> PollReply:
                if reply.stops:
                    worker.drain()
                return reply

            world.owner.alter = drain_with_the_stop
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.alive)
                await asyncio.sleep(1.5)
                world.owner.cancel(RUN)

    loop.run_until_complete(scenario())
    polls = [sent for sent in world.sent if isinstance(sent, Poll)]
    announcement = next(poll for poll in polls if poll.leaves)
    assert polls[polls.index(announcement) - 1].slots == 0
    assert announcement.wait_s == 0


def test_shutdown_returns_claims_whose_reservation_waited_for_the_disk(
    loop: VirtualLoop, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise they wait for the claim deadline."""
    world.owner.ready = [RUN]
    steps = Ledger.steps

    async def stalled_steps(ledger, commands):
        if commands and ledger.row(*RUN) is None:
            await asyncio.sleep(3)
        return await steps(ledger, commands)

    async def slow_fences(message):  # slower than the last poll, which shutdown also waits for
        await asyncio.sleep(0.5)
        return await World.fences(world, message)

    monkeypatch.setattr(Ledger, "steps", stalled_steps)
    monkeypatch.setattr(world, "fences", slow_fences)

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.owner.attempts)
                await asyncio.sleep(0.5)
                worker.drain()

    loop.run_until_complete(scenario())
    assert world.owner.attempts[RUN].state == "NotLaunched"


def test_the_last_poll_of_an_exiting_worker_lists_no_running_work(loop: VirtualLoop, world: World) -> None:
    """Else it would look busy for as long as its silence is of account."""
    world.work_s = 10.0
    world.owner.ready = [RUN]

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.alive)
                worker.drain()

    loop.run_until_complete(scenario())
    polls = [sent for sent in world.sent if isinstance(sent, Poll)]
    assert polls[-1].leaves
    phases = [row.phase for poll in polls for row in poll.held if (row.run_id, row.attempt) == RUN]
    assert phases[-1] in {"ended", "gone"}


def test_a_claim_that_races_with_shutdown_is_returned_at_once(loop: VirtualLoop, world: World) -> None:
    """Else it would wait for its claim deadline before another worker could have it."""

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: bool(world.sent))
                late = claim(RUN, incarnation=worker.incarnation, ledger=world.sent[0].ledger)
                world.owner.attempts[RUN] = Attempt(late)
                worker.drain()
                begun_s = loop.time()
            assert loop.time() - begun_s < 1.0

    loop.run_until_complete(scenario())
    assert world.owner.attempts[RUN].state == "NotLaunched"
    assert world.submitted[RUN] == 0


def test_a_retired_incarnation_exits_after_its_work_and_launches_nothing_more(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s = 100.0

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.alive)
                world.owner.retired = True
                world.owner.ready = [("r2", 1)]

    loop.run_until_complete(scenario())
    assert world.owner.attempts[RUN].state == "Succeeded"
    assert world.owner.attempts[("r2", 1)].state == "NotLaunched", (
        "a claim that arrives with the retirement must not launch"
    )
    assert world.submitted[("r2", 1)] == 0
    assert world.submitted == {RUN: 1}
