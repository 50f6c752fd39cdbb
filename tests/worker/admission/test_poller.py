"""The order of a busy worker's requests, which decides how many commits a run costs."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.worker.protocol import Poll


def requests_of_a_batch(loop, world, *, runs, work_s):
    """Return the type of each request of a worker with eight slots, and the slots that each poll offers."""
    world.owner.ready, world.work_s = [(f"r{n}", 1) for n in range(runs)], work_s

    async def scenario():
        with world.worker(slots=8) as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: world.owner.settled)
                sent = list(world.sent)
                worker.drain()
        return sent

    sent = loop.run_until_complete(scenario())
    return [f"Poll {each.slots}" if isinstance(each, Poll) else type(each).__name__ for each in sent]


def test_the_permit_request_goes_before_the_next_poll(loop, world):
    assert requests_of_a_batch(loop, world, runs=1, work_s=1.0)[:3] == ["Poll 8", "Permits", "Poll 7"]


@pytest.mark.parametrize(
    ("reads_updates", "cycle"), [(True, ["Permits", "Poll 0", "Reports"]), (False, ["Permits", "Reports", "Poll 8"])]
)
def test_no_poll_offers_the_slots_of_short_runs_before_their_reports(loop, world, reads_updates, cycle):
    world.owner.alter = lambda reply: replace(reply, reads_slot_updates=reads_updates)
    requests = requests_of_a_batch(loop, world, runs=16, work_s=0.005)
    second_batch = requests.index("Permits", 2)
    assert requests[second_batch : second_batch + 3] == cycle
