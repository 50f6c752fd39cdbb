"""A closed listener leaves no connection open, however late the client arrived."""

import asyncio
import select
import socket
from contextlib import asynccontextmanager, suppress

import pytest
from aiohttp import web

from fencepost.cluster.http import aiohttp_server, tls_protocol
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.listener import Listener, bind_socket
from fencepost.console.listener import ConsoleListener
from tests.support.certificates import ClusterCA


@pytest.fixture(scope="module", params=["plain", "tls"])
def tls(request):
    return ClusterCA().contexts("node1").for_voters if request.param == "tls" else None


@asynccontextmanager
async def voter(bound, tls):
    listener = Listener(
        name="test", socket=bound, bearers=Authenticator([]), routes=[], access={}, max_body_bytes=1, tls=tls
    )
    await listener.start()
    yield
    await listener.close()


def console(bound, tls):
    return ConsoleListener(web.Application(), max_connections=8).serving(bound, tls)


@pytest.mark.parametrize("iterations", range(7))
@pytest.mark.parametrize("serving", [voter, console])
async def test_a_client_is_disconnected_at_every_stage_of_being_accepted(serving, tls, iterations, monkeypatch):
    monkeypatch.setattr(aiohttp_server, "HEADER_TIMEOUT_S", 3_600)
    monkeypatch.setattr(tls_protocol, "HANDSHAKE_S", 3_600)
    with bind_socket("test", "127.0.0.1", 0) as bound, socket.socket() as client:
        async with serving(bound, tls):
            client.connect(bound.getsockname())
            select.select([bound], [], [])
            for _ in range(iterations):
                await asyncio.sleep(0)

        client.setblocking(False)
        with suppress(ConnectionResetError):
            async with asyncio.timeout(5):
                assert await asyncio.get_running_loop().sock_recv(client, 1) == b""


async def test_a_cancelled_close_still_frees_the_port():
    with bind_socket("test", "127.0.0.1", 0) as bound:
        address = bound.getsockname()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(None) as deadline, voter(bound, None):
                deadline.reschedule(0)

        with pytest.raises(ConnectionRefusedError), socket.socket() as client:
            client.connect(address)
