"""A follower forwards for a worker that returns, and the owner checks that worker again."""

import asyncio
from contextlib import asynccontextmanager

import msgspec
import pytest

from fencepost.cluster.api.relay import ReplyLost, Unreachable
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.runner.admission.forwarding import Forwarding
from fencepost.runner.admission.routes import admission_routes
from fencepost.worker.protocol import COPY_HEADER
from tests.support.admission import JSON, POLL
from tests.support.clock import simulate
from tests.support.leader import FollowerView
from tests.support.runner import running, voter

TOKEN = b"the-token-of-worker-1"
WORKER = Principal("w1", "worker")


class Pair:
    """An owner that requires certificates, a follower, and the relay between them."""

    def __init__(self, *, known_to_owner=((WORKER, TOKEN),), follower_checks=True):
        self.owner, self.view, self.error = voter(), FollowerView(), None
        self.pool = ConnectionPool(65, 1)
        follower = voter(name="node2")
        follower.runner.owner = lambda: "node1"
        self._at_owner = self._forwarding(self.owner, known_to_owner, True)
        self._poll_route = self._forwarding(follower, (), follower_checks).admission_routes()[0]

    def _forwarding(self, one, credentials, requires_certificates):
        return Forwarding(
            admission_routes(one.admission),
            runner=one.runner,
            node=self.view,
            relay=self,
            urls=["https://node2:7202"],
            bearers=Authenticator(credentials),
            mono_s=one.clock.mono_s,
            pool=self.pool,
            requires_certificates=requires_certificates,
        )

    async def relay(self, _voter, request):
        if self.error is not None:
            raise self.error
        return await self._at_owner.answer_forwarded(request)

    async def poll(self, host="node2:7202"):
        headers = {"authorization": f"Bearer {TOKEN.decode()}", "host": host, COPY_HEADER.lower(): "0123abcd"}
        body = msgspec.json.encode(msgspec.structs.replace(POLL, wait_s=0.0))
        return await self._poll_route.handler(Request("POST", "/v1/poll", {}, {}, headers, body, JSON, WORKER))

    async def statuses(self, count):
        return [(await self.poll()).status for _ in range(count)]


@asynccontextmanager
async def redirected_once(**settings):
    pair = Pair(**settings)
    async with running(pair.owner):
        assert await pair.statuses(1) == [421]
        yield pair


def test_a_worker_is_redirected_once_per_term_and_minute():
    async def scenario():
        async with redirected_once() as pair:
            assert (await pair.poll()).headers == {"Fencepost-Relayed": "true"}
            assert [each.name for each in pair.owner.runner.workers()] == ["w1/0123abcd"]
            pair.view.change(term=2)
            assert await pair.statuses(3) == [421, 200, 200]
            await asyncio.sleep(60)
            assert await pair.statuses(3) == [421, 200, 200]
            with pair.pool.outgoing():
                assert await pair.statuses(1) == [421], "no connection is left"

    simulate(scenario)


@pytest.mark.parametrize(("host", "expected"), [("node2:7202", {}), ("balancer:7200", {"Connection": "close"})])
async def test_a_redirect_closes_only_a_connection_from_a_load_balancer(host, expected):
    assert (await Pair().poll(host)).headers == expected


def test_a_lost_response_is_never_reported_as_a_redirect():
    async def scenario():
        async with redirected_once() as pair:
            pair.error = Unreachable()
            assert await pair.statuses(1) == [421]
            pair.error = ReplyLost()
            with pytest.raises(Problem, match=r"503 .*\(unknown\)"):
                await pair.poll()

    simulate(scenario)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        pytest.param({"known_to_owner": ()}, "401", id="revoked"),
        pytest.param({"known_to_owner": [(Principal("w1", "operator"), TOKEN)]}, "403 .*role", id="role"),
        pytest.param({"known_to_owner": [(Principal("w2", "worker"), TOKEN)]}, "403 .*certificate", id="other name"),
        pytest.param({"follower_checks": False}, "403 .*certificate", id="no certificate"),
    ],
)
def test_the_owner_refuses_a_worker_that_it_would_refuse_directly(settings, expected):
    async def scenario():
        async with redirected_once(**settings) as pair:
            with pytest.raises(Problem, match=expected):
                await pair.poll()
            assert pair.owner.runner.workers() == []

    simulate(scenario)
