"""Serves the console on a real port, backed by in-memory voters."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cache
from random import Random
from typing import Any

import aiohttp

from fencepost.client.aio import AsyncClient
from fencepost.client.messages import Request, Response, ResponseLost
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import bind_socket
from fencepost.cluster.http.waiters import WaiterQuota
from fencepost.config.address import Address
from fencepost.config.console_file import ConsoleConfig
from fencepost.console.access.links import SignInLinks
from fencepost.console.access.sessions import Sessions
from fencepost.console.access.sign_in import Authenticator
from fencepost.console.api_proxy import ApiProxy
from fencepost.console.dialogs.form_keys import FormKeys
from fencepost.console.listener import MAX_CONNECTIONS, ConsoleListener
from fencepost.console.rendering import Renderer
from fencepost.console.site import Site
from fencepost.failover.selector import VoterSelector
from fencepost.runner.ids import uuid7
from fencepost.runner.management.api.routes import StdinHandler
from tests.support import incident
from tests.support.management import BEARERS, OPERATOR, TOKENS, Voter

CONFIG = ConsoleConfig(
    management_urls=("node2", "node1"),
    listen=Address("127.0.0.1", 0),
    cluster="payouts",
    stage="production",
    colour="violet",
    public="jobs.example.org",
    encrypted=False,
    tls=None,
)


@dataclass
class MemoryVoters:
    """A transport that calls voters in memory.

    Attributes:
        handlers: transports by voter name.
        unreachable: voters that refuse connections.
        losing_responses: voters that execute a request but lose the response.
        hanging: voters that accept a request and never respond.
    """

    handlers: dict[str, StdinHandler] = field(default_factory=dict)
    unreachable: set[str] = field(default_factory=set)
    losing_responses: set[str] = field(default_factory=set)
    hanging: set[str] = field(default_factory=set)
    requests: list[Request] = field(default_factory=list)

    async def send(self, request: Request) -> Response | None:
        """Record a request and pass it to its voter, applying injected faults. Return None if it is unreachable."""
        if request.voter in self.unreachable:
            return None
        self.requests.append(request)
        if request.voter in self.hanging:
            await asyncio.sleep(request.timeout_s)
            raise ResponseLost("the voter may be hung")
        headers = {name.lower(): value for name, value in request.headers.items()}
        reply = await self.handlers[request.voter].answer(request.method, request.target, request.body, headers)
        if request.voter in self.losing_responses:
            raise ResponseLost("no whole answer")
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)


@dataclass
class Console:
    """A running console and an HTTP session for it. `url` has a trailing slash.

    Tests inject faults through `voters`.
    """

    url: str
    voters: MemoryVoters | None
    site: Site
    http: aiohttp.ClientSession

    async def sign_in(self, principal: Principal = OPERATOR, **more: str) -> aiohttp.ClientResponse:
        """Sign in as a person does in a browser; the session's cookies stay in `http`."""
        return await self.post("sign-in", token=TOKENS[principal].decode(), **more)

    async def get(self, path: str = "", **headers: str) -> str:
        """Return the text of the page at a relative path, whatever its status."""
        async with self.http.get(self.url + path, headers=headers) as answer:
            return await answer.text()

    async def post(self, path: str, **fields: str) -> aiohttp.ClientResponse:
        """Submit a same-origin form and return the response, with its body already read."""
        async with self.http.post(self.url + path, data=fields, headers={"Sec-Fetch-Site": "same-origin"}) as answer:
            await answer.read()
            return answer


@asynccontextmanager
async def console(
    voters: tuple[Voter, Voter] | None = None,
    config: ConsoleConfig = CONFIG,
    now_ms: Callable[[], int] | None = None,
    *,
    api: bool = False,
) -> AsyncIterator[Console]:
    """Serve a console for `voters`, by default the incident scenario in `incident.py`."""
    owner, follower = voters or incident.voters(incident.build_incident().db)
    handlers = {each.node.name: StdinHandler(each.management, BEARERS) for each in (owner, follower)}
    memory = MemoryVoters(handlers)
    client = AsyncClient(VoterSelector(config.management_urls, float), memory.send, _fast_clock(), retry_s=0)
    async with serve_console(client, now_ms or owner.clock.wall_ms, config, api=api) as site:
        site.voters = memory
        yield site


@asynccontextmanager
async def serve_console(client, wall_ms, config=CONFIG, *, api=False):
    """Serve a console that reaches its voters through `client`."""
    randomness = Random(7)
    async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as http:
        known = [each(lambda: 0.0, lambda size: randomness.randbytes(size).hex()) for each in (Sessions, SignInLinks)]
        site = Site(
            config=config,
            auth=Authenticator(client, *known, wall_ms, "fencepost-test", config.encrypted, config.token_header),
            renderer=_renderer(config.cluster, config.stage, config.colour),
            wall_ms=wall_ms,
            keys=FormKeys(lambda: uuid7(wall_ms(), randomness)),
            proxy=ApiProxy(client, WaiterQuota(2)) if api else None,
        )
        with bind_socket("console", "127.0.0.1", 0) as socket:
            async with ConsoleListener(site.app(), MAX_CONNECTIONS).serving(socket, None, shutdown_s=0.1):
                yield Console(f"http://127.0.0.1:{socket.getsockname()[1]}/", None, site, http)


@cache
def _renderer(cluster, stage, colour):
    """Share compiled templates between tests: compiling them takes longer than a typical test."""
    return Renderer({"cluster": cluster, "stage": stage, "colour": colour})


def _fast_clock() -> Callable[[], float]:
    """Return a monotonic clock that advances 10 s per call, so cached responses always expire."""
    at: list[Any] = [0.0]

    def mono_s() -> float:
        at[0] += 10.0
        return float(at[0])

    return mono_s
