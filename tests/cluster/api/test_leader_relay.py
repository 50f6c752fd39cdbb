"""A follower waits for its leader only while that voter leads."""

import asyncio
from types import SimpleNamespace

import pytest

from fencepost.cluster.api.leader_relay import LeaderRelay
from fencepost.cluster.api.relay import RelayRequest, ReplyLost
from tests.support.clock import simulate
from tests.support.leader import FollowerView


@pytest.mark.parametrize(
    ("leaders", "answer_s", "expected"),
    [
        pytest.param([], 9, "answer", id="slow"),
        pytest.param(["node3"], 2, "lost", id="replaced"),
        pytest.param([None], 2, "lost", id="cut off"),
        pytest.param([None, "node1"], 9, "answer", id="late heartbeat"),
        pytest.param(["node3"], 1.1, "answer", id="transfer"),
    ],
)
def test_a_relay_ends_when_the_leader_changes(leaders, answer_s, expected):
    async def scenario():
        node = FollowerView()
        relay = LeaderRelay(SimpleNamespace(relay=lambda *_: asyncio.sleep(answer_s, "answer")), node)
        relayed = asyncio.create_task(relay.relay("node1", RelayRequest("POST", "/v1/trigger", b"")))
        await asyncio.sleep(1)
        for leader in leaders:
            node.change(leader=leader)
        try:
            result = await relayed
        except ReplyLost:
            result = "lost"
        assert result == expected

    simulate(scenario)


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (b'{"role": "leader", "commit_index": 5, "last_index": 7}', 7),
        (b'{"role": "follower", "commit_index": 5, "last_index": 7}', None),
        (None, None),
    ],
)
async def test_only_a_leader_tells_where_the_log_ends(status, expected):
    relay = LeaderRelay(SimpleNamespace(fetch=lambda *_: asyncio.sleep(0, status)), FollowerView())
    assert await relay.leader_last_index() == expected
