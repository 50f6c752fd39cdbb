"""How soon the real client finds the owner, and what that costs, with default timeouts on virtual time."""

import asyncio
from contextlib import asynccontextmanager, suppress
from urllib.parse import parse_qsl

import msgspec
import pytest

from fencepost.failover.probe import OwnerView
from fencepost.worker.admission.client import ReplyLost, RequestFailed
from fencepost.worker.admission.http_client import HttpAdmission, Response
from fencepost.worker.protocol import Answers, NotOwner, Permits, Poll, PollReply
from tests.support.clock import simulate

URLS = ["a", "b", "c"]
PERMITS = Permits(1, 1, [])


class ScriptedVoters(HttpAdmission):
    """A client whose requests go to three voters that are named like their URLs."""

    def __init__(self):
        super().__init__(URLS, b"token")
        self.owner, self.term, self.silent = "a", 1, set()
        self.is_acquired, self.has_probe, self.permit_s = True, True, 0
        self.sent, self.polled, self._redirected = [], [], set()

    def elect(self, owner):
        self.owner, self.term, self._redirected = owner, self.term + 1, set()

    async def _request(self, url, path, body, timeout_s, _tls=None):
        path, _, query = path.partition("?")
        self.sent.append((url, path))
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                answering = self._probe(url, dict(parse_qsl(query))) if body is None else self._serve(url, path, body)
                status, reply = await answering
                if url in self.silent:
                    await asyncio.Event().wait()
                headers = {} if url == self.owner else {"Fencepost-Relayed": "true"}
                return Response(status, headers, msgspec.json.encode(reply))
        raise ReplyLost("timeout")

    async def _probe(self, url, query):
        if not self.has_probe:
            return 404, {}
        for _ in range(10 * int(query.get("wait_s", 0))):
            if self.term > int(query["after_term"]):
                break
            await asyncio.sleep(0.1)
        return 200, OwnerView(url, self.owner, self.term)

    async def _serve(self, url, path, body):
        if not self.is_acquired:
            return 421, NotOwner(None, URLS)
        if url != self.owner and url not in self._redirected:
            self._redirected.add(url)
            return 421, NotOwner(self.owner, URLS)
        if path == "/v1/permits":
            return 200, await asyncio.sleep(self.permit_s, Answers([]))
        if url not in self.silent:
            self.polled.append(url)
        await asyncio.sleep(msgspec.json.decode(body, type=Poll).wait_s)
        return 200, PollReply(1, self.owner, self.term, "cluster", 1, [], [], urls=URLS)

    async def poll_forever(self):
        while True:
            try:
                await self.poll(Poll(1, "i", "l", 1, 1, 0, 1, [], wait_s=5.0))
            except RequestFailed:
                await asyncio.sleep(0.1)


@asynccontextmanager
async def polling(**state):
    """Yield a client that has been polling for 2 s."""
    async with ScriptedVoters() as voters:
        vars(voters).update(state)
        task = asyncio.create_task(voters.poll_forever())
        await asyncio.sleep(2)
        yield voters
        task.cancel()


def test_a_hung_voter_delays_the_start_by_less_than_2_s():
    async def scenario():
        async with polling(silent={"a"}, owner="c") as voters:
            assert set(voters.polled) == {"c"}

    simulate(scenario)


@pytest.mark.parametrize("successor", ["b", "c"])
@pytest.mark.parametrize("acquire_s", [0, 0.5])
def test_a_hung_owner_is_left_as_soon_as_it_has_a_successor(successor, acquire_s):
    async def scenario():
        async with polling() as voters:
            voters.silent, voters.is_acquired = {"a"}, False
            voters.elect(successor)
            await asyncio.sleep(acquire_s)
            voters.is_acquired = True
            await asyncio.sleep(0.3)
            assert voters.polled[-1] == successor

    simulate(scenario)


def test_a_permit_request_is_never_hedged_and_an_abandoned_one_may_have_been_granted():
    async def scenario():
        async with polling(permit_s=4.5) as voters:
            assert await voters.permits(PERMITS) == []
            asyncio.get_running_loop().call_later(1, voters.elect, "b")
            with pytest.raises(ReplyLost, match="owner changed"):
                await voters.permits(PERMITS)
            assert [url for url, path in voters.sent if path == "/v1/permits"] == ["a", "a"]

    simulate(scenario)


def test_a_worker_is_forwarded_only_until_the_owner_is_reachable_again():
    async def scenario():
        async with polling() as voters:
            voters.silent = {"a"}
            await asyncio.sleep(11)
            assert voters.polled[-1] != "a"
            voters.silent = set()
            await asyncio.sleep(25)
            assert voters.polled[-1] == "a"

    simulate(scenario)


@pytest.mark.parametrize(("has_probe", "most"), [(True, 1), (False, 10)])
def test_an_idle_worker_rarely_probes_and_never_the_owner(has_probe, most):
    async def scenario():
        async with polling(has_probe=has_probe) as voters:
            await asyncio.sleep(30)
            voters.sent.clear()
            await asyncio.sleep(150)
            probed = [url for url, path in voters.sent if path == "/v1/owner"]
            assert 0 < len(probed) <= most
            assert "a" not in probed

    simulate(scenario)
