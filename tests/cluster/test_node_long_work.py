"""`Node.long_work` on three linked nodes."""

import asyncio
from contextlib import asynccontextmanager, suppress

from fencepost.cluster.messages import Append, decode_frame
from tests.support.node import create_data_dir, open_node, run_linked, wait_for_leader


@asynccontextmanager
async def leader_and_followers(folder):
    nodes = [open_node(create_data_dir(folder, name, 3), name, 3) for name in ("node1", "node2", "node3")]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        try:
            leader = await wait_for_leader(*nodes)
            yield leader, [node for node in nodes if node is not leader]
        finally:
            for node in nodes:
                await node.close()


def watch_announcements(follower):
    """Return a list that gets the `busy_ms` of each append that the follower receives."""
    announced, receive = [], follower.received

    def record(link, frame):
        if isinstance(message := decode_frame(frame).message, Append):
            announced.append(message.busy_ms)
        receive(link, frame)

    follower.received = record
    return announced


async def test_followers_learn_of_work_before_it_begins_and_of_its_end_even_if_it_fails(tmp_path):
    async with leader_and_followers(tmp_path) as (leader, followers):
        announced = watch_announcements(followers[0])
        with suppress(LookupError):
            async with leader.long_work():
                assert any(announced)
                raise LookupError
        await leader.barrier()
        assert announced[-1] == 0


async def test_work_that_waited_for_the_followers_gets_a_whole_window(tmp_path):
    async with leader_and_followers(tmp_path) as (leader, followers):
        loop = asyncio.get_running_loop()
        resumed_s = loop.time() + 0.6
        for follower in followers:
            await follower._tick_lock.acquire()
            loop.call_later(0.7, follower._tick_lock.release)
        async with leader.long_work():
            assert leader.busy_until_mono_s >= resumed_s + 5


async def test_a_follower_does_the_work_without_a_window(tmp_path):
    async with leader_and_followers(tmp_path) as (_, followers), followers[0].long_work():
        assert followers[0].busy_until_mono_s < asyncio.get_running_loop().time()
