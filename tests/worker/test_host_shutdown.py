"""A host shutdown waits for work on the host, including adopted work, and then stops it."""

import asyncio

import pytest

from fencepost.worker.protocol import HandOver
from fencepost.worker.shutdown_plan import Stopping

RUN = ("r1", 1)


def shut_down(loop, world, *, work_s, adopted):
    """Shut the host down while a command runs, under a worker that hands over; return the virtual seconds it took."""
    world.addressable, world.work_s, world.owner.ready = True, work_s, [RUN]
    if adopted:
        loop.run_until_complete(world.run_incarnation(lambda: RUN in world.alive, hands_over=True))
        world.owner.attempts[RUN].reports.clear()

    async def scenario():
        with world.worker(hands_over=True) as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.alive and RUN in worker.live)
                begun_s = loop.time()
                worker.drain(Stopping.HOST)
            return loop.time() - begun_s

    return loop.run_until_complete(scenario())


@pytest.mark.parametrize("adopted", [False, True])
def test_a_command_that_finishes_in_time_succeeds(loop, world, adopted):
    assert 90 < shut_down(loop, world, work_s=100, adopted=adopted) < 102
    assert world.owner.attempts[RUN].state == "Succeeded"


@pytest.mark.parametrize("adopted", [False, True])
def test_a_command_that_outlasts_the_limit_is_stopped_and_reported(loop, world, adopted):
    world.stop_takes_s = 10  # it ignores SIGTERM
    assert 317 <= shut_down(loop, world, work_s=1e4, adopted=adopted) < 319
    assert (world.owner.attempts[RUN].state, world.alive) == ("Failed", set())


def test_a_command_that_does_not_stop_is_not_handed_over(loop, world):
    world.stop_takes_s = 1e3
    assert shut_down(loop, world, work_s=1e4, adopted=False) < 325
    assert not any(isinstance(each, HandOver) for each in world.owner.attempts[RUN].reports)
