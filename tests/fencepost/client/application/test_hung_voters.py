"""Both transports probe on real sockets. No fixed timeout could end these waits before the test's own."""

import asyncio
import socket
from contextlib import asynccontextmanager

import pytest
from aiohttp import test_utils, web

from fencepost import AsyncClient, Client, OutcomeUnknown, Refused
from fencepost.models.jobs import JobChanged
from tests.support.responses import complete

pytestmark = pytest.mark.parametrize("kind", [Client, AsyncClient])


@pytest.fixture(autouse=True)
def _only_the_selector_gives_up(monkeypatch):
    monkeypatch.setattr("fencepost.client.application.retries.MAX_TRY_S", 3_600)
    monkeypatch.setattr("fencepost.failover.selector.BYPASSED_S", 0.05)
    for transport in ("blocking_http", "async_http"):
        monkeypatch.setattr(f"fencepost.client.{transport}.CONNECT_TIMEOUT_S", 3_600)


@asynccontextmanager
async def owner(status, body):
    """Yield the URL of an owner that answers changes once it has been probed, and the list of those changes."""
    changes, probed = [], asyncio.Event()

    async def handle(request):
        if request.method == "GET":
            probed.set()
            return web.json_response({"voter": "node2", "owner": "node2", "term": 1})
        changes.append(await request.read())
        await probed.wait()
        return web.json_response(body, status=status)

    async with test_utils.RawTestServer(handle) as server:
        yield f"http://127.0.0.1:{server.port}", changes


async def submit(kind, *urls):
    client = kind(urls, "a-token", timeout=7_200)
    if kind is Client:
        with client:
            return await asyncio.to_thread(client.submit, "charge", namespace="shop", id="a")
    async with client:
        return await client.submit("charge", namespace="shop", id="a")


@pytest.mark.parametrize(("scheme", "error"), [("http", OutcomeUnknown), ("https", Refused)])
async def test_a_hung_voter_is_left_and_may_have_the_change_unless_it_hung_in_the_handshake(kind, scheme, error):
    async with owner(403, {"certainty": "not_done"}) as (url, changes):
        with socket.create_server(("127.0.0.1", 0)) as hung, pytest.raises(error):
            await submit(kind, f"{scheme}://127.0.0.1:{hung.getsockname()[1]}", url)
    assert len(changes) == 1


async def test_a_slow_owner_gets_the_change_once(kind):
    async with owner(200, complete(JobChanged, {"created": True})) as (url, changes):
        with socket.create_server(("127.0.0.1", 0)) as hung:
            assert (await submit(kind, url, f"http://127.0.0.1:{hung.getsockname()[1]}")).created
    assert len(changes) == 1
