"""A TLS listener: accepted client certificates, and the errors for rejected ones."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
import pytest
import structlog

from fencepost.cluster.http import aiohttp_server, tls_protocol
from fencepost.cluster.http.access import Access, NamespaceScope
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, Reply, Request, Route, bind_socket
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS, Limits
from tests.support.certificates import YEAR_MS, ClusterCA
from tests.support.peer_links import until

TOKENS = {name: f"tok-{name * 3}" for name in ("worker1", "cluster", "invited")}
ROLES = {"worker1": "worker", "cluster": "cluster", "invited": "invited"}


@pytest.fixture(scope="module")
def issuer() -> ClusterCA:
    return ClusterCA()


@asynccontextmanager
async def listening(tls: ssl.SSLContext | None, limits: Limits = DEFAULT_LIMITS, **options) -> AsyncIterator[int]:
    async def greet(_: Request) -> Reply:
        return Reply(body=b"hello")

    with bind_socket("test", "127.0.0.1", 0) as socket:
        listener = Listener(
            name="test",
            socket=socket,
            bearers=Authenticator([(Principal(name, ROLES[name]), token.encode()) for name, token in TOKENS.items()]),
            routes=[Route("GET", "/", greet)],
            access={("GET", "/"): Access(frozenset(ROLES.values()), NamespaceScope.UNRESTRICTED)},
            max_body_bytes=100,
            limits=limits,
            tls=tls,
            **options,
        )
        try:
            yield await listener.start()
        finally:
            await listener.close()


async def ask(port: int, who: str, tls: ssl.SSLContext | None) -> tuple[int, str]:
    """Return status and body of an answer, or 0 and the kind of error."""
    scheme = "http" if tls is None else "https"
    headers = {"Authorization": f"Bearer {TOKENS[who]}"}
    async with aiohttp.ClientSession() as session:
        try:
            async with session.get(f"{scheme}://127.0.0.1:{port}/", headers=headers, ssl=tls or True) as reply:
                return reply.status, await reply.text()
        except aiohttp.ClientError as fault:
            return 0, type(fault).__name__


def without_certificate(issuer: ClusterCA) -> ssl.SSLContext:
    made = ssl.create_default_context(cadata=issuer.ca.decode())
    made.minimum_version = ssl.TLSVersion.TLSv1_3
    return made


async def test_expensive_ecdh_curves_are_rejected(issuer: ClusterCA) -> None:
    async with listening(issuer.contexts("node1").for_workers) as port:
        for curve, is_taken in (("secp384r1", False), ("secp521r1", False), ("prime256v1", True)):
            caller = without_certificate(issuer)
            caller.set_ecdh_curve(curve)
            status, _ = await ask(port, "invited", caller)
            assert (status != 0) == is_taken, curve


async def test_a_token_requires_the_matching_client_certificate(issuer: ClusterCA) -> None:
    own, others, voters = (
        issuer.contexts(name, role).client  # type: ignore[arg-type] - the roles are right
        for name, role in (("worker1", "worker"), ("worker2", "worker"), ("worker1", "voter"))
    )
    async with listening(issuer.contexts("node1").for_workers) as port:
        assert await ask(port, "worker1", own) == (200, "hello")
        for tls, came in ((others, "worker worker2"), (voters, "voter worker1"), (without_certificate(issuer), "none")):
            status, body = await ask(port, "worker1", tls)
            assert status == 403
            assert "the certificate of worker1" in body
            assert came in body
        assert (await ask(port, "cluster", voters))[0] == 200, "voters share a bearer"
        assert (await ask(port, "cluster", own))[0] == 403
        assert (await ask(port, "invited", without_certificate(issuer)))[0] == 200, "who joins has none yet"


async def test_the_voter_listener_requires_a_client_certificate(issuer: ClusterCA) -> None:
    async with listening(issuer.contexts("node1").for_voters) as port:
        assert (await ask(port, "cluster", without_certificate(issuer)))[0] == 0
        assert (await ask(port, "cluster", issuer.contexts("node2").client))[0] == 200


async def test_a_public_listener_requests_no_client_certificate(issuer: ClusterCA) -> None:
    async with listening(issuer.contexts("node1").without_client_auth) as port:
        assert (await ask(port, "worker1", without_certificate(issuer)))[0] == 200


async def test_a_new_certificate_applies_to_new_connections_and_keeps_open_ones(issuer: ClusterCA) -> None:
    contexts, own = issuer.contexts("node1"), issuer.contexts("worker1", "worker").client
    request = f"GET / HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {TOKENS['worker1']}\r\n\r\n".encode()
    async with listening(contexts.for_workers) as port, AsyncExitStack() as callers:

        async def dialled() -> tuple[asyncio.StreamReader, asyncio.StreamWriter, str]:
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=own, server_hostname="node1")
            callers.callback(writer.close)
            return reader, writer, writer.get_extra_info("peercert")["serialNumber"]

        reader, writer, first = await dialled()
        contexts.load_certificate(issuer.issue_pem("node1"), b"")
        assert (await dialled())[2] != first
        writer.write(request)
        async with asyncio.timeout(10):
            assert (await reader.readline()).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(
    ("caller", "words"),
    [
        ("ended", "its certificate has expired: check `date` on both hosts"),
        ("early", "its certificate is not valid yet: check `date` on both hosts"),
        ("foreign", "its certificate is from another CA"),
        ("distrustful", "the client disconnected on receiving this host's certificate"),
        ("plain", "it sent plain HTTP to a TLS listener"),
        ("bare", "it presented no certificate: configure [tls]"),
    ],
)
async def test_a_tls_failure_reason_is_logged_once(issuer: ClusterCA, caller: str, words: str) -> None:
    other = ClusterCA()
    tls = {
        "ended": lambda: issuer.contexts("node2", later_ms=-2 * YEAR_MS).client,
        "early": lambda: issuer.contexts("node2", later_ms=YEAR_MS).client,
        "foreign": lambda: issuer.contexts("node2", by=other).client,
        "distrustful": lambda: other.contexts("node2").client,
        "plain": lambda: None,
        "bare": lambda: without_certificate(issuer),
    }[caller]()
    with structlog.testing.capture_logs() as lines:
        async with listening(issuer.contexts("node1").for_voters) as port:
            for _ in range(3):
                assert (await ask(port, "cluster", tls))[0] == 0
            await until(lambda: lines)
            assert (await ask(port, "cluster", issuer.contexts("node2").client))[0] == 200
    assert [(line["caller"], line["why"].startswith(words)) for line in lines] == [("127.0.0.1", True)], lines


async def test_tls_on_a_plain_http_listener_is_logged_once(issuer: ClusterCA) -> None:
    with structlog.testing.capture_logs() as lines:
        async with listening(None) as port:
            for _ in range(3):
                assert (await ask(port, "cluster", issuer.contexts("node2").client))[0] == 0
            assert (await ask(port, "cluster", None))[0] == 200
    assert [line["why"][:45] for line in lines] == ["the client uses TLS, but this listener uses plain HTTP"[:45]]


async def test_a_bare_tcp_probe_is_not_logged(issuer: ClusterCA) -> None:
    with structlog.testing.capture_logs() as lines:
        async with listening(issuer.contexts("node1").for_voters) as port:
            for _ in range(5):
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.close()
                await writer.wait_closed()
            assert (await ask(port, "cluster", issuer.contexts("node2").client))[0] == 200
    assert lines == []


async def test_new_handshakes_do_not_evict_established_connections(
    issuer: ClusterCA, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aiohttp_server, "MAX_HANDSHAKES", 1)
    own = issuer.contexts("worker1", "worker").client
    request = f"GET / HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {TOKENS['worker1']}\r\n\r\n".encode()
    async with listening(issuer.contexts("node1").for_workers) as port, AsyncExitStack() as callers:
        dialled = []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=own, server_hostname="node1")
            callers.callback(writer.close)
            writer.write(request)
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
            await reader.readuntil(b"hello")
            dialled.append((reader, writer))
        for reader, writer in dialled:
            writer.write(request)
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"


@pytest.mark.parametrize(("connections", "shaking"), [(20, 4_096), (4_096, 20)])
async def test_a_thousand_incomplete_handshakes_do_not_block_clients(
    issuer: ClusterCA, monkeypatch: pytest.MonkeyPatch, connections: int, shaking: int
) -> None:
    """Their number is bounded: all but the latest, and a few that are spared while new, are evicted."""
    monkeypatch.setattr(aiohttp_server, "MAX_HANDSHAKES", shaking)
    monkeypatch.setattr(tls_protocol, "HANDSHAKE_S", 3_600)
    monkeypatch.setattr(aiohttp_server, "HEADER_TIMEOUT_S", 3_600)
    hello = ssl.MemoryBIO()
    begun = issuer.contexts("node2").client.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="node1")
    with pytest.raises(ssl.SSLWantReadError):
        begun.do_handshake()
    half = hello.read()[:100]
    own = issuer.contexts("worker1", "worker").client
    async with (
        AsyncExitStack() as strangers,
        listening(issuer.contexts("node1").for_workers, Limits(connections=connections)) as port,
    ):
        readers = []
        for number in range(1_000):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            strangers.callback(writer.close)
            writer.write(half)
            readers.append(reader)
            if number % 250 == 249:
                assert (await ask(port, "worker1", own))[0] == 200
        still_open = {asyncio.create_task(reader.read()) for reader in readers}
        async with asyncio.timeout(20):
            while len(still_open) > 100:
                ended, still_open = await asyncio.wait(still_open, return_when=asyncio.FIRST_COMPLETED)
                await asyncio.gather(*ended, return_exceptions=True)
        for each in still_open:
            each.cancel()


@pytest.mark.parametrize("after_eviction", [False, True])
async def test_an_abandoned_handshake_turns_a_client_away_only_after_an_eviction(issuer, after_eviction) -> None:
    own, turned_away = issuer.contexts("worker1", "worker").client, []
    options = {"limits": Limits(connections=1), "turned_away": lambda: turned_away.append(True)}
    async with listening(issuer.contexts("node1").for_workers, **options) as port, aiohttp.ClientSession() as idle:
        if after_eviction:
            await (await idle.get(f"https://127.0.0.1:{port}/", ssl=own)).read()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"\x16\x03")
        writer.write_eof()
        await reader.read()
        writer.close()
        assert (await ask(port, "worker1", own))[0] == 200
    assert bool(turned_away) is after_eviction
