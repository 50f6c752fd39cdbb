"""The console limits its connections, and idle or slow clients cannot lock others out."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
from aiohttp import web

from fencepost.cluster.http.listener import bind_socket
from fencepost.console.listener import ConsoleListener
from tests.support.raw_http import request_bytes, send_raw

INCOMPLETE = b"POST /%s HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n"


class Service:
    """An application whose handlers report their progress in `arrived`, and the clients of its listener."""

    def __init__(self, port, stack):
        self.port, self.stack, self.writers = port, stack, []
        self.arrived, self.finish = asyncio.Queue(), asyncio.Event()

    async def handle(self, request):
        route = request.match_info["route"]
        if route == "stream":
            await web.StreamResponse().prepare(request)
        elif route == "fail":
            raise ValueError("s3cret")
        elif route == "body":
            self.arrived.put_nowait("head")
            await request.read()
        if route != "now":
            self.arrived.put_nowait(route)
            await self.finish.wait()
        return web.Response()

    async def connect(self, sent=b""):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(writer)  # collecting a writer closes its connection
        self.stack.callback(writer.transport.abort)
        writer.write(sent)
        return reader, writer

    async def status(self, path="/now"):
        return (await send_raw(self.port, request_bytes("GET", path))).status


@asynccontextmanager
async def service(max_connections):
    with bind_socket("console", "127.0.0.1", 0) as socket:
        async with AsyncExitStack() as stack, asyncio.timeout(60):
            made, app = Service(socket.getsockname()[1], stack), web.Application()
            app.router.add_route("*", "/{route}", made.handle)
            await stack.enter_async_context(ConsoleListener(app, max_connections).serving(socket, None, 0.01))
            yield made


async def until_closed(reader):
    with suppress(ConnectionError):
        await reader.read()


@pytest.mark.parametrize(
    ("sent", "is_handled"),
    [(b"", False), (b"GET / HT", False), (INCOMPLETE % b"body", True), (request_bytes("GET", "/stream"), True)],
    ids=["idle", "incomplete headers", "incomplete body", "event stream"],
)
async def test_a_full_console_evicts_a_waiting_connection_but_not_a_request_in_progress(sent, is_handled):
    async with service(2) as console:
        busy, _ = await console.connect(request_bytes("GET", "/wait"))
        await console.arrived.get()
        waiting, _ = await console.connect(sent)
        if is_handled:
            await console.arrived.get()
        assert await console.status() == 200
        await until_closed(waiting)
        console.finish.set()
        assert await busy.readline() == b"HTTP/1.1 200 OK\r\n"


async def test_a_console_full_of_complete_requests_responds_503():
    async with service(1) as console:
        busy, writer = await console.connect(INCOMPLETE % b"body")
        assert await console.arrived.get() == "head"
        writer.write(b"{}")
        assert await console.arrived.get() == "body"
        rejected = await (await console.connect())[0].read()
        assert rejected.startswith(b"HTTP/1.1 503 ")
        assert b"not_done" in rejected
        console.finish.set()
        assert await busy.readline() == b"HTTP/1.1 200 OK\r\n"


async def test_a_body_that_arrives_after_its_response_does_not_protect_the_connection():
    async with service(2) as console:
        late, writer = await console.connect(INCOMPLETE % b"now")
        await late.readuntil(b"\r\n\r\n")
        writer.write(b"{}")
        await console.connect(request_bytes("GET", "/wait"))
        await console.arrived.get()
        assert await console.status() == 200
        await until_closed(late)


async def test_errors_get_a_response_that_quotes_nothing():
    async with service(8) as console:
        failed = await send_raw(console.port, request_bytes("GET", "/fail"))
        malformed = await send_raw(console.port, request_bytes("GET", "/now", b"Authorization: s3cret\0"))
        assert (failed.status, malformed.status, await console.status("/no/route")) == (500, 400, 404)
        assert b"s3cret" not in failed.body + malformed.body
