"""When a voter answers a worker's watch."""

import asyncio
import json

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.runner.admission.owner_watch import OwnerWatch
from tests.support.clock import simulate
from tests.support.leader import FollowerView


async def ask(watch, wait_s="50"):
    """Return the owner that a watch names, and the virtual seconds until then."""
    query = {"after_term": "1", "wait_s": wait_s}
    sent_s = asyncio.get_running_loop().time()
    reply = await watch.route().handler(Request("GET", "", {}, query, {}, b"", "", Principal("w1", "worker")))
    return json.loads(reply.body)["owner"], round(asyncio.get_running_loop().time() - sent_s)


def test_a_watch_is_held_through_the_election_unless_connections_are_short():
    async def scenario():
        node = FollowerView()
        watch = OwnerWatch(node, connections=2)
        assert await ask(watch) == ("node1", 50)
        held = asyncio.create_task(ask(watch))
        for leader in (None, "node3"):
            await asyncio.sleep(1)
            assert (await ask(watch))[1] == 0
            node.change(term=2, leader=leader)
        assert await held == ("node3", 2)

    simulate(scenario)


def test_a_watch_outlasts_neither_a_proxys_timeout_nor_the_voter():
    async def scenario():
        watch = OwnerWatch(FollowerView(), may_be_proxied=True)
        assert await ask(watch) == ("node1", 25)
        asyncio.get_running_loop().call_later(3, watch.close)
        assert await ask(watch) == ("node1", 3)

    simulate(scenario)


@pytest.mark.parametrize("wait_s", ["-1", "301", "nan", "soon", ""])
async def test_an_invalid_wait_is_refused(wait_s):
    with pytest.raises(Problem, match=r"400 .*wait_s"):
        await ask(OwnerWatch(FollowerView()), wait_s)
