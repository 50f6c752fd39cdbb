"""A fleet that reconnects at once is served over many loop iterations, so that Raft can tick in between."""

import asyncio
import gc
import select
import socket as sockets
import ssl
import weakref
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from itertools import pairwise

import pytest
import structlog

from fencepost.cluster.http import aiohttp_server, pacing, tls_protocol
from fencepost.cluster.http.access import Access, NamespaceScope
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, Reply, Route, bind_socket
from fencepost.cluster.http.pacing import PacedSocket, Pacer
from tests.support.certificates import ClusterCA
from tests.support.raw_http import request_bytes

pytestmark = pytest.mark.timeout(60)

TOKEN = b"tok-worker1worker1"
REQUEST = request_bytes("GET", "/", b"Authorization: Bearer " + TOKEN)


@pytest.fixture(scope="module")
def tls():
    issuer = ClusterCA()
    return issuer.contexts("node1").for_workers, issuer.contexts("worker1", "worker").client


async def reply_at_once(_):
    return Reply()


@asynccontextmanager
async def fleet(count, handler=reply_at_once, *, is_paced=False, **options):
    """Start a listener, and yield `count` connections that it has yet to accept."""
    async with AsyncExitStack() as stack:
        listener = Listener(
            name="test",
            socket=stack.enter_context(bind_socket("test", "127.0.0.1", 0)),
            bearers=Authenticator([(Principal("worker1", "worker"), TOKEN)]),
            routes=[Route("GET", "/", handler, is_paced=is_paced)],
            access={("GET", "/"): Access(frozenset({"worker"}), NamespaceScope.UNRESTRICTED)},
            max_body_bytes=100,
            **options,
        )
        port = await listener.start()
        stack.push_async_callback(listener.close)
        yield [stack.enter_context(sockets.create_connection(("127.0.0.1", port))) for _ in range(count)]


async def iterate(times=20):
    for _ in range(times):
        await asyncio.sleep(0)


async def most_per_iteration(count, total):
    """Wait until `count()` reaches `total`, and return its largest increase in one loop iteration."""
    counts = [count()]
    while counts[-1] < total:
        await asyncio.sleep(0)
        counts.append(count())
    return max(after - before for before, after in pairwise(counts))


def count_readable(clients):
    poll = select.poll()
    for each in clients:
        poll.register(each, select.POLLIN)
    return len(poll.poll(0))


def send_hellos(clients, context):
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="node1").do_handshake()
    data = hello.read()
    for each in clients:
        each.sendall(data)


async def ask(client, context):
    reader, writer = await asyncio.open_connection(sock=client, ssl=context, server_hostname="node1")
    writer.write(REQUEST)
    try:
        return await reader.readline()
    finally:
        writer.transport.abort()


async def test_a_pacer_keeps_the_order_and_survives_a_cancelled_waiter():
    async def step(number):
        await pacer.wait()
        done.append(number)

    pacer, done = Pacer(2), []
    tasks = [asyncio.create_task(step(number)) for number in range(7)]
    await iterate(1)
    assert done == [0, 1]
    tasks[3].cancel()
    assert await most_per_iteration(lambda: len(done), 6) == 2
    assert done == [0, 1, 2, 4, 5, 6]


async def test_simultaneous_handshakes_are_spread_over_iterations(tls):
    async with fleet(40, tls=tls[0]) as clients:
        await iterate()
        send_hellos(clients, tls[1])
        assert await most_per_iteration(lambda: count_readable(clients), 40) == 8


async def test_deferred_handshakes_finish_and_their_requests_are_answered(tls, monkeypatch):
    monkeypatch.setattr(tls_protocol, "HANDSHAKE_STEPS_PER_ITERATION", 1)
    async with fleet(12, tls=tls[0]) as clients:
        assert await asyncio.gather(*(ask(each, tls[1]) for each in clients)) == [b"HTTP/1.1 200 OK\r\n"] * 12


async def test_a_client_that_gave_up_while_deferred_costs_no_handshake(tls):
    async with fleet(40, tls=tls[0]) as clients:
        await iterate()
        send_hellos(clients, tls[1])
        for each in clients[16:]:
            each.shutdown(sockets.SHUT_WR)
        with structlog.testing.capture_logs() as lines:
            await most_per_iteration(lambda: count_readable(clients), 40)
        assert [each.recv(1) for each in clients] == [b"\x16"] * 16 + [b""] * 24
    assert lines == []


@pytest.mark.parametrize("is_long", [False, True])
async def test_a_burst_waits_to_be_accepted_and_counts_as_turned_away_only_if_that_takes_long(
    tls, monkeypatch, is_long
):
    monkeypatch.setattr(pacing, "LONG_BACKLOG_S", 0 if is_long else 3_600)
    turned_away = []
    async with fleet(100, tls=tls[0], turned_away=lambda: turned_away.append(True)) as clients:
        send_hellos(clients, tls[1])
        await most_per_iteration(lambda: count_readable(clients), 100)
    assert bool(turned_away) is is_long


async def test_the_age_of_the_accept_queue_restarts_when_it_is_empty():
    def try_accept(at_s):
        nonlocal now_s
        now_s = at_s
        with pytest.raises(BlockingIOError):
            paced.accept()

    def fill_pacer():
        assert pacer.try_step()
        pacer.defer(lambda: None)

    pacer, now_s, reported = Pacer(1), 0.0, []
    with ExitStack() as stack:
        socket = stack.enter_context(bind_socket("test", "127.0.0.1", 0))
        socket.settimeout(0)
        paced = PacedSocket(socket, pacer, lambda: now_s, lambda: reported.append(now_s))
        stack.enter_context(sockets.create_connection(socket.getsockname()))
        fill_pacer()
        for at_s in (0.0, 0.9, 1.0):
            try_accept(at_s)
        await iterate()
        paced.accept()[0].close()
        try_accept(2.0)
        fill_pacer()
        for at_s in (3.0, 3.9):
            try_accept(at_s)
    assert reported == [1.0]


@pytest.mark.parametrize(("is_paced", "expected"), [(True, 32), (False, 50)])
async def test_only_a_paced_route_spreads_its_requests_and_responses(is_paced, expected):
    async def hold(request):
        held.append(request)
        await released.wait()
        return Reply()

    held, released = [], asyncio.Event()
    async with fleet(50, hold, is_paced=is_paced) as clients:
        await iterate()
        for each in clients:
            each.sendall(REQUEST)
        assert await most_per_iteration(lambda: len(held), 50) == expected
        await iterate()
        released.set()
        assert await most_per_iteration(lambda: count_readable(clients), 50) == expected


@pytest.mark.parametrize("finishes_handshake", [False, True])
async def test_a_closed_connection_leaves_nothing_to_the_cycle_collector(tls, monkeypatch, finishes_handshake):
    def record(connection, transport, **options):
        alive.update((connection, transport))
        return reserve_slot(connection, transport, **options)

    alive, reserve_slot = weakref.WeakSet(), aiohttp_server.GuardedConnection.reserve_slot
    monkeypatch.setattr(aiohttp_server.GuardedConnection, "reserve_slot", record)
    async with fleet(1, tls=tls[0]) as (client,), AsyncExitStack() as stack:
        gc.disable()
        stack.callback(gc.enable)
        await iterate()
        assert len(alive) == 2
        if finishes_handshake:
            await ask(client, tls[1])
        else:
            send_hellos([client], tls[1])
            client.shutdown(sockets.SHUT_WR)
        await iterate(100)
        assert list(alive) == []
