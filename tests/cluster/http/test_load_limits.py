"""The listener limits concurrent requests, in total and per credential, and sends `Retry-After` for the rest."""

import asyncio
import json
import socket as sockets
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import aiohttp
import pytest
from yarl import URL

from fencepost.cluster.http import aiohttp_server, connection_pool
from fencepost.cluster.http.access import Access, NamespaceScope
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.listener import Listener, Reply, Request, Route, bind_socket
from fencepost.cluster.http.load_limits import Limits, RateLimiter, RequestLimiter
from fencepost.cluster.http.problem import Problem

TOKENS = {"ann": b"tok-annannannannann", "bob": b"tok-bobbobbobbobbob", "cay": b"tok-caycaycaycaycay"}


class Server:
    """A listener whose handler answers when it is let go."""

    def __init__(self) -> None:
        self.let_go = asyncio.Event()
        self.inside = 0
        self.changed = asyncio.Event()
        self.body = b""
        self.turned_away = 0

    def count_turned_away(self) -> None:
        self.turned_away += 1

    async def wait(self, _: Request) -> Reply:
        self.inside += 1
        self.changed.set()
        await self.let_go.wait()
        return Reply(body=self.body)

    async def until_inside(self, count: int) -> None:
        async with asyncio.timeout(10):
            while self.inside < count:
                self.changed.clear()
                await self.changed.wait()

    @asynccontextmanager
    async def serving(self, socket: sockets.socket, limits: Limits, pool=None) -> AsyncIterator[str]:
        listener = Listener(
            name="test",
            socket=socket,
            bearers=Authenticator([(Principal(name, "operator"), token) for name, token in TOKENS.items()]),
            routes=[Route(method, "/wait", self.wait) for method in ("GET", "POST")],
            access=dict.fromkeys(
                [("GET", "/wait"), ("POST", "/wait")], Access(frozenset({"operator"}), NamespaceScope.UNRESTRICTED)
            ),
            max_body_bytes=100,
            limits=limits,
            pool=pool,
            turned_away=self.count_turned_away,
        )
        try:
            yield f"http://127.0.0.1:{await listener.start()}/wait"
        finally:
            await listener.close()


@pytest.fixture
def socket() -> Iterator[sockets.socket]:
    with bind_socket("test", "127.0.0.1", 0) as made:
        yield made


async def ask(session: aiohttp.ClientSession, url: str, name: str) -> tuple[int, str | None, str]:
    async with session.get(url, headers={"Authorization": f"Bearer {TOKENS[name].decode()}"}) as reply:
        body = await reply.read()
        return reply.status, reply.headers.get("Retry-After"), json.loads(body)["certainty"] if body else ""


async def test_per_credential_and_total_request_limits_reject_then_recover(socket: sockets.socket) -> None:
    server = Server()
    async with (
        server.serving(socket, Limits(requests=3, requests_per_caller=2)) as url,
        aiohttp.ClientSession() as session,
        asyncio.TaskGroup() as group,
    ):
        open_ones = [group.create_task(ask(session, url, "ann")) for _ in range(2)]
        await server.until_inside(2)
        assert await ask(session, url, "ann") == (429, "1", "not_done")
        open_ones.append(group.create_task(ask(session, url, "bob")))
        await server.until_inside(3)
        assert await ask(session, url, "cay") == (503, "1", "not_done")
        server.let_go.set()
        assert [(await one)[0] for one in open_ones] == [200] * 3
        assert (await ask(session, url, "ann"))[0] == 200


async def test_an_excess_connection_gets_503_when_all_others_are_busy(socket: sockets.socket) -> None:
    server = Server()
    async with (
        server.serving(socket, Limits(connections=2)) as url,
        aiohttp.ClientSession() as session,
        asyncio.TaskGroup() as group,
    ):
        open_ones = [group.create_task(ask(session, url, name)) for name in ("ann", "bob")]
        await server.until_inside(2)
        async with dialled(url) as (reader, _):
            answer = (await reader.read()).decode()
        assert answer.startswith("HTTP/1.1 503 Service Unavailable\r\n")
        assert "\r\nRetry-After: 1\r\n" in answer
        assert server.turned_away == 1
        assert json.loads(answer.partition("\r\n\r\n")[2])["certainty"] == "not_done"
        server.let_go.set()
        assert [(await one)[0] for one in open_ones] == [200] * 2
        assert (await ask(session, url, "ann"))[0] == 200


HALF_A_HEAD = b"GET /wait HTTP/1.1\r\nHost: "
WHOLE = b"GET /wait HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + TOKENS["ann"] + b"\r\n\r\n"
STRANGER = b"POST /wait HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\n"


@pytest.mark.parametrize("sent", [b"", HALF_A_HEAD, STRANGER], ids=["nothing", "half a head", "no bearer"])
async def test_unauthenticated_connections_cannot_lock_out_clients(socket: sockets.socket, sent: bytes) -> None:
    server = Server()
    async with (
        server.serving(socket, Limits(connections=5)) as url,
        AsyncExitStack() as strangers,
        aiohttp.ClientSession() as session,
        asyncio.TaskGroup() as group,
    ):
        polled = group.create_task(ask(session, url, "ann"))
        await server.until_inside(1)
        for caller in range(2, 5):
            for _ in range(10):
                _, writer = await strangers.enter_async_context(dialled(url))
                writer.write(sent)
            group.create_task(ask(session, url, "bob"))
            await server.until_inside(caller)
        server.let_go.set()
        assert (await polled)[0] == 200


async def test_a_client_that_does_not_read_its_response_cannot_lock_out_others(socket: sockets.socket) -> None:
    server = Server()
    server.body = json.dumps({"certainty": "x" * (32 << 20)}).encode()  # more than any buffer between the two holds
    async with server.serving(socket, Limits(connections=1)) as url, dialled(url) as (_, deaf):
        deaf.write(WHOLE)
        await server.until_inside(1)
        server.let_go.set()
        async with asyncio.timeout(10), aiohttp.ClientSession() as session:
            while (await ask(session, url, "ann"))[0] == 503:
                pass  # the answer has yet to begin


async def test_only_the_eviction_of_an_unanswered_connection_turns_a_client_away(socket: sockets.socket) -> None:
    server = Server()
    server.let_go.set()
    async with server.serving(socket, Limits(connections=1)) as url, dialled(url) as (idle, request):
        request.write(WHOLE)
        await idle.readuntil(b"\r\n\r\n")
        async with dialled(url) as (unanswered, _):
            await until_cut(idle)
            assert server.turned_away == 0
            async with dialled(url):
                await until_cut(unanswered)
                assert server.turned_away == 1


async def test_a_storm_of_connections_spares_half_of_the_new_ones(socket: sockets.socket) -> None:
    server = Server()
    server.let_go.set()
    async with server.serving(socket, Limits(connections=4)) as url, AsyncExitStack() as stack:
        storm = [await stack.enter_async_context(dialled(url)) for _ in range(12)]
        assert [await until_cut(reader) for reader, _ in storm[2:10]] == [b""] * 8
        for reader, writer in (*storm[:2], *storm[10:]):
            writer.write(WHOLE)
            assert (await reader.readline()).startswith(b"HTTP/1.1 200")


@asynccontextmanager
async def two_listeners_with_six_connections(monkeypatch):
    monkeypatch.setattr(connection_pool, "GUARANTEED_CONNECTIONS", 1)
    pool, servers = ConnectionPool(6, listeners=2), (Server(), Server())
    async with AsyncExitStack() as stack:
        bound = [stack.enter_context(bind_socket("test", "127.0.0.1", 0)) for _ in servers]
        urls = [
            await stack.enter_async_context(s.serving(b, Limits(), pool)) for s, b in zip(servers, bound, strict=True)
        ]

        async def send(listener):
            reader, writer = await stack.enter_async_context(dialled(urls[listener]))
            writer.write(WHOLE)
            return reader

        yield servers, send
        for each in servers:
            each.let_go.set()


async def test_a_listener_borrows_all_connections_but_those_guaranteed_to_another(monkeypatch) -> None:
    async with two_listeners_with_six_connections(monkeypatch) as ((busy, quiet), send):
        for _ in range(5):
            await send(0)
        await busy.until_inside(5)
        assert (await (await send(0)).readline()).startswith(b"HTTP/1.1 503")
        await send(1)
        await quiet.until_inside(1)


async def test_a_listener_takes_back_the_idle_connections_that_another_has_borrowed(monkeypatch) -> None:
    async with two_listeners_with_six_connections(monkeypatch) as ((idle, busy), send):
        idle.let_go.set()
        readers = []
        for _ in range(5):
            readers.append(await send(0))
            await readers[-1].readuntil(b"\r\n\r\n")
        for count in range(1, 6):
            await send(1)
            await busy.until_inside(count)
        assert [await until_cut(each) for each in readers[:4]] == [b""] * 4
        assert (await (await send(1)).readline()).startswith(b"HTTP/1.1 503"), "the last one is guaranteed"


HALF_A_BODY = b"POST /wait HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Length: 99\r\n\r\n{"


async def test_incomplete_request_bodies_do_not_block_any_credential(socket: sockets.socket) -> None:
    server = Server()
    server.let_go.set()
    async with (
        server.serving(socket, Limits(connections=6, requests=3, requests_per_caller=3)) as url,
        AsyncExitStack() as halves,
        aiohttp.ClientSession() as session,
    ):
        readers = []
        for n in range(20):
            reader, writer = await halves.enter_async_context(dialled(url))
            writer.write(HALF_A_BODY % TOKENS["ann" if n % 2 else "cay"])
            readers.append(reader)
            assert (await ask(session, url, "ann"))[0] == 200
        assert (await ask(session, url, "bob"))[0] == 200
        assert [await until_cut(reader) for reader in readers[:14]] == [b""] * 14


async def test_unread_responses_are_bounded_per_credential(socket: sockets.socket) -> None:
    server = Server()
    server.let_go.set()
    server.body = b"x" * (32 << 20)  # more than any buffer between the two holds
    async with server.serving(socket, Limits(requests_per_caller=2)) as url, AsyncExitStack() as deaf:
        readers = []
        for _ in range(4):
            reader, writer = await deaf.enter_async_context(dialled(url))
            writer.write(WHOLE)
            await reader.readexactly(1)
            readers.append(reader)
        for reader in readers[:2]:
            assert len(await until_cut(reader)) < len(server.body)


async def test_the_header_timeout_drops_partial_headers_but_not_active_requests(
    socket: sockets.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server()
    async with server.serving(socket, Limits()) as url, dialled(url) as (polling, poll):
        poll.write(WHOLE)
        await server.until_inside(1)
        monkeypatch.setattr(aiohttp_server, "HEADER_TIMEOUT_S", 0.05)
        for sent in (b"", HALF_A_HEAD):
            async with dialled(url) as (reader, writer):
                writer.write(sent)
                assert await until_cut(reader) == b""
        server.let_go.set()
        assert (await polling.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        poll.write(HALF_A_HEAD)
        assert await until_cut(polling) == b"", "the second request's head has a deadline too"


async def test_trickled_headers_do_not_extend_the_header_timeout(
    socket: sockets.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aiohttp_server, "HEADER_TIMEOUT_S", 0.2)
    async with Server().serving(socket, Limits()) as url, dialled(url) as (reader, writer):
        writer.write(HALF_A_HEAD)
        async with asyncio.timeout(10):
            while not reader.at_eof() and reader.exception() is None:
                writer.write(b"x")
                await asyncio.sleep(0.01)


async def until_cut(reader: asyncio.StreamReader) -> bytes:
    """Return what came before the other side ended the connection."""
    async with asyncio.timeout(10):
        try:
            return await reader.read()
        except ConnectionResetError:
            return b""


@asynccontextmanager
async def dialled(url: str) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection("127.0.0.1", URL(url).port)
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


def test_the_request_limiter_drops_idle_credentials() -> None:
    crowd = RequestLimiter(Limits(requests=2, requests_per_caller=2))
    for n in range(100):
        with crowd.admitted(f"p{n}"):
            pass
    assert crowd._per_caller == {}
    with crowd.admitted("a"), pytest.raises(Problem), crowd.admitted("a"), crowd.admitted("a"):
        pass
    assert (crowd._total, crowd._per_caller) == (0, {})


def test_the_rate_limiter_allows_a_burst_then_a_steady_rate_per_credential() -> None:
    allowance = RateLimiter(burst=3)

    def asks(name: str, mono_s: float, per_s: float = 2.0) -> int | None:
        """Return after how many seconds to come back; None if it may."""
        try:
            allowance.take(name, per_s, mono_s)
        except Problem as refused:
            return refused.retry_after_s if refused.status == 429 else -1
        return None

    assert [asks("ann", 10.0) for _ in range(5)] == [None, None, None, 1, 1]
    assert asks("bob", 10.0) is None
    assert [asks("ann", 10.5), asks("ann", 10.75)] == [None, 1]
    assert asks("ann", 10.75, per_s=0.125) == 4, "half of one is left"
    assert [asks("ann", 1_000.0) for _ in range(4)] == [None, None, None, 1], "what is not used does not add up"


def test_each_rejected_request_is_reported_with_its_credential() -> None:
    refused = []
    limiter = RequestLimiter(Limits(requests=1, requests_per_caller=1), lambda name, _: refused.append(name))
    with limiter.admitted("ann"):
        for name in ("ann", "bob"):
            with pytest.raises(Problem), limiter.admitted(name):
                pass
    assert refused == ["ann", "bob"]
