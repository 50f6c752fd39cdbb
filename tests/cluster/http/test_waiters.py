"""Held requests have a quota of their own, on a real listener."""

import asyncio
from contextlib import asynccontextmanager

import aiohttp
import pytest

from fencepost.cluster.api.relay import PATH, RelayClient, RelayRequest, make_relay_handler
from fencepost.cluster.http.access import Access, NamespaceScope
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, Reply, Route, bind_socket
from fencepost.cluster.http.load_limits import Limits
from fencepost.cluster.http.waiters import preferred_wait_s

TOKENS = {name: f"tok-{name * 5}".encode() for name in ("ann", "bob", "cay")}


@pytest.mark.parametrize(
    ("header", "wait_s"),
    [
        ("wait=2", 2),
        ("wait=0.25", 0.25),
        ('respond-async, Wait = "3"; x', 3),
        ("wait=" + "9" * 400, 5),
        *((each, 0) for each in ("", "wait", "wait=-1", "wait=nan", "wait=1e3", "wait=2s", "await=2", "wait=٢")),
    ],
    ids=lambda each: str(each)[:12],
)
def test_the_preference_is_parsed_or_ignored(header, wait_s):
    assert preferred_wait_s(header) == wait_s


class Holder:
    """Holds each request that may be held until `released`, and responds with its `wait_s`."""

    def __init__(self):
        self.arrived, self.released = asyncio.Queue(), asyncio.Event()

    async def handle(self, request):
        self.arrived.put_nowait(request.wait_s)
        if request.wait_s:
            await self.released.wait()
        return Reply(body=b"%g" % request.wait_s)

    @asynccontextmanager
    async def serving(self, limits):
        routes = [
            Route("GET", "/job", self.handle, may_wait=True),
            Route("GET", "/other", self.handle),
            Route("GET", PATH, make_relay_handler(self.handle), may_wait=True),
        ]
        access = Access(frozenset({"operator"}), NamespaceScope.UNRESTRICTED)
        with bind_socket("test", "127.0.0.1", 0) as socket:
            listener = Listener(
                name="test",
                socket=socket,
                bearers=Authenticator([(Principal(name, "operator"), token) for name, token in TOKENS.items()]),
                routes=routes,
                access={(each.method, each.path): access for each in routes},
                max_body_bytes=0,
                limits=limits,
            )
            try:
                yield f"http://127.0.0.1:{await listener.start()}"
            finally:
                await listener.close()


async def test_waiters_beyond_the_quota_are_answered_at_once_and_keep_nobody_out():
    holder, limits = Holder(), Limits(connections=32, requests=1, requests_per_caller=1)
    async with holder.serving(limits) as url, aiohttp.ClientSession() as http:

        async def get(name, path="/job"):
            headers = {"Authorization": f"Bearer {TOKENS[name].decode()}", "Prefer": "wait=3"}
            async with http.get(url + path, headers=headers) as response:
                return response.status, await response.json()

        assert (await get("ann", "/other"), await holder.arrived.get()) == ((200, 0), 0)
        requests = []
        expected = [("ann", 3), ("ann", 3), ("ann", 0), ("bob", 3), ("bob", 3), ("cay", 0)]
        for name, wait_s in expected:
            requests.append(asyncio.create_task(get(name)))
            assert await holder.arrived.get() == wait_s
        holder.released.set()
        assert await asyncio.gather(*requests) == [(200, wait_s) for _, wait_s in expected]
        assert await get("ann") == (200, 3)


async def test_relayed_waiters_leave_connections_for_other_relayed_requests():
    holder, count = Holder(), aiohttp.TCPConnector.__init__.__kwdefaults__["limit"]
    async with holder.serving(Limits()) as url:
        client = RelayClient(urls={"node1": url}, token=TOKENS["ann"])
        held = RelayRequest("GET", "/v1/job", b"Bearer x", wait_s=2)
        waiters = [asyncio.create_task(client.relay("node1", held)) for _ in range(count)]
        assert [await holder.arrived.get() for _ in waiters] == [2] * count
        assert (await client.relay("node1", RelayRequest("GET", "/v1/runs", b"Bearer x"))).body == b"0"
        holder.released.set()
        await asyncio.gather(*waiters)
        await client.close()
