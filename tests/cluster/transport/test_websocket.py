"""Raft links over real sockets: handshake, refusal, replacement, overflow and shutdown."""

import asyncio
import contextlib
import socket as socket_module
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import aiohttp
import pytest
import structlog

from fencepost.cluster import messages
from fencepost.cluster.http.accepting import stop_accepting
from fencepost.cluster.transport.websocket import MAX_MESSAGE_BYTES, PATH
from tests.support.peer_links import RETIRED, TOKEN, FakeVoter, hello_of, identity, quick_timing, serving, until


def _altered(hello: messages.Hello, **changes: object) -> bytes:
    fields = {name: getattr(hello, name) for name in hello.__struct_fields__}
    return messages.encode_hello(messages.Hello(**{**fields, **changes}))


@asynccontextmanager
async def _dialled(url: str, **settings: object) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    """Dial as raw bytes, so that the test decides what is said."""
    async with (
        aiohttp.ClientSession(headers={"Authorization": f"Bearer {TOKEN.decode()}"}) as session,
        session.ws_connect(url + PATH, max_msg_size=0, **settings) as socket,  # type: ignore[arg-type] - passed on
    ):
        yield socket


async def _greet(
    socket: aiohttp.ClientWebSocketResponse, name: str, nonce: bytes = bytes(16), life: str = ""
) -> messages.Hello:
    await socket.send_bytes(_altered(hello_of(name, nonce), life=life))
    return messages.decode_hello(await socket.receive_bytes())


async def _farewell(socket: aiohttp.ClientWebSocketResponse) -> str:
    """Return the reason in the last frame, and see the socket closed with the same."""
    message = messages.decode_frame(await socket.receive_bytes()).message
    assert isinstance(message, messages.Goodbye)
    close = await socket.receive()
    assert (close.type, close.data, close.extra) == (aiohttp.WSMsgType.CLOSE, 4000, message.why[:120])
    return message.why


async def test_two_voters_link_once_and_exchange_ordered_frames() -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    async with serving(one) as url, serving(two, urls={"node1": url, "node2": "http://127.0.0.1:1"}):
        session = await one.expect_event("connected")
        assert await two.expect_event("connected") == session
        assert len(session) == 32
        wanted = [b"%d" % number for number in range(500)]
        for frame in wanted:
            one.links[0].send(frame)
            two.links[0].send(frame)
        assert [await one.expect_event("received") for _ in wanted] == wanted
        assert [await two.expect_event("received") for _ in wanted] == wanted
        assert (one.links[0].peer, two.links[0].peer) == ("node2", "node1")
        assert one.notes.empty()
        assert two.notes.empty()


async def test_a_closed_link_is_redialled_with_a_new_session() -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    async with serving(one) as url, serving(two, urls={"node1": url}):
        first = await one.expect_event("connected")
        assert await two.expect_event("connected") == first
        one.links[0].close("a frame was malformed")
        farewell = messages.decode_frame(await two.expect_event("received"))
        assert farewell == messages.Frame(first.decode(), 0, 0, 1, messages.Goodbye("a frame was malformed"))
        assert await one.expect_event("disconnected") == first
        assert await two.expect_event("disconnected") == first
        second = await one.expect_event("connected")
        assert await two.expect_event("connected") == second
        assert second != first


async def test_a_late_or_restarted_listener_is_reached() -> None:
    two = FakeVoter("node2")
    async with serving(FakeVoter("node1")) as url:
        pass
    port = url.rpartition(":")[2]
    with structlog.testing.capture_logs() as lines:
        async with serving(two, urls={"node1": url}):
            await until(lambda: lines)
            server = await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", int(port))
            await until(lambda: len(lines) > 1)
            await stop_accepting(server)
            await server.wait_closed()
    assert [line["why"] for line in lines][:2] == [
        "cannot connect (ClientConnectorError)",
        "it closed the connection without responding: if it is running, see its log",
    ]


STRANGE = {
    "stranger": (
        _altered(hello_of("node2"), name="node9"),
        "node9 is not a member of this cluster",
    ),
    "itself": (messages.encode_hello(hello_of("node1")), "both voters are named node1"),
    "other cluster": (_altered(hello_of("node2"), cluster_id="d" * 36), f"cluster {'d' * 36} does not match"),
    "other generation": (_altered(hello_of("node2"), generation=2), "restore generation 2 does not match 1"),
    "replaced disk": (_altered(hello_of("node2"), disk_id=RETIRED), "this disk was replaced"),
    "other version": (
        _altered(hello_of("node2"), version=99),
        f"protocol version 99 does not match {messages.PROTOCOL_VERSION}",
    ),
    "no hello": (b"\xc1nonsense", "invalid hello"),
    "too long": (b"x" * 5000, "hello too large: 5000 bytes, limit 4096"),
}


@pytest.mark.parametrize(("hello", "why"), STRANGE.values(), ids=STRANGE.keys())
async def test_a_wrong_hello_gets_a_goodbye_and_no_link(hello: bytes, why: str) -> None:
    one = FakeVoter("node1")
    with structlog.testing.capture_logs() as lines:
        async with serving(one, urls={"node2": "http://127.0.0.1:1"}) as url, _dialled(url) as socket:
            await socket.send_bytes(hello)
            reason = await _farewell(socket)
    assert reason.startswith(why)
    assert [(line["event"], line["why"]) for line in lines] == [("no link", f"refused: {reason}")]
    assert one.notes.empty()


async def test_only_the_designated_voter_of_a_pair_may_dial() -> None:
    two = FakeVoter("node2")
    async with serving(two) as url, _dialled(url) as socket:
        await socket.send_bytes(messages.encode_hello(hello_of("node1")))
        assert await _farewell(socket) == "node1 must wait to be dialled by node2, whose name sorts later"
    assert two.notes.empty()


async def test_a_text_frame_or_silence_fails_the_handshake() -> None:
    one = FakeVoter("node1")
    with structlog.testing.capture_logs() as lines:
        async with serving(one, timing=quick_timing(handshake_s=0.05)) as url:
            async with _dialled(url) as socket:
                await socket.send_str("hello")
                assert (await socket.receive()).type is aiohttp.WSMsgType.CLOSE
            async with _dialled(url) as socket:
                assert await _farewell(socket) == "no hello received"
            async with _dialled(url) as socket:
                await socket.close()
    assert [line["why"] for line in lines] == [
        "it refused: the peer sent text instead of a binary frame",
        "refused: no hello received",
        "it refused: the peer closed: code 1000",
    ]
    assert one.notes.empty()


async def test_a_rejected_dialler_retries_and_logs_the_reason_once() -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    two.hello_as = hello_of("node3")
    one.identity = replace(identity("node1"), members={"node1": "1" * 32, "node2": "2" * 32})
    with structlog.testing.capture_logs() as lines:
        async with serving(one, urls={"node2": "http://127.0.0.1:1"}) as url, serving(two, urls={"node1": url}):
            await until(lambda: two.hellos > 3)
            one.identity = identity("node1")
            await two.expect_event("connected")
    reasons = [(line["peer"], line["why"]) for line in lines if line["event"] == "no link"]
    why = "node3 is not a member of this cluster"
    assert sorted(reasons) == [("?", f"refused: {why}"), ("node1", f"it refused: {why}")]


async def test_another_voter_at_the_address_is_refused_by_the_dialler() -> None:
    two, three = FakeVoter("node2"), FakeVoter("node3")
    with structlog.testing.capture_logs() as lines:
        async with serving(two) as url, serving(three, urls={"node1": url}):
            await two.expect_event("connected")
            farewell = messages.decode_frame(await two.expect_event("received")).message
            await two.expect_event("disconnected")
    assert farewell == messages.Goodbye("found node2 at the address of node1")
    assert three.notes.empty()
    assert [(line["peer"], line["why"]) for line in lines if line["event"] == "no link"] == [
        ("node1", "refused: found node2 at the address of node1")
    ]


async def test_a_wrong_cluster_token_is_reported_but_not_shown() -> None:
    two = FakeVoter("node2")
    with structlog.testing.capture_logs() as lines:
        async with serving(FakeVoter("node1")) as url, serving(two, urls={"node1": url}, token=b"other-SECRETSECRET"):
            await until(lambda: lines)
    assert lines[0]["why"] == "its listener returned HTTP 401; check that both use the same cluster credential"
    assert "SECRET" not in repr(lines)
    assert two.notes.empty()


async def test_a_newer_connection_replaces_the_older_one() -> None:
    one = FakeVoter("node1")
    async with serving(one) as url, _dialled(url) as older, _dialled(url) as newer:
        own = await _greet(older, "node2", b"a" * 16)
        first = await one.expect_event("connected")
        assert first.decode() == messages.derive_session_id(b"a" * 16, own.nonce)
        await _greet(newer, "node2", b"b" * 16)
        assert await one.expect_event("disconnected") == first
        second = await one.expect_event("connected")
        await older.send_bytes(b"from the older one")
        assert await _farewell(older) == "replaced by a newer connection"
        await newer.send_bytes(b"from the newer one")
        assert await one.expect_event("received") == b"from the newer one"
        await newer.close()
        assert await one.expect_event("disconnected") == second
    assert one.notes.empty()


async def test_a_cloned_disk_is_rejected_while_the_original_is_linked() -> None:
    one = FakeVoter("node1")
    async with serving(one) as url, _dialled(url) as original, _dialled(url) as copy:
        await _greet(original, "node2", life="original")
        await one.expect_event("connected")
        await copy.send_bytes(_altered(hello_of("node2"), life="copy"))
        assert "another process is connected with the disk ID of node2" in await _farewell(copy)
        await original.send_bytes(b"still here")
        assert await one.expect_event("received") == b"still here"


async def test_a_restarted_voter_replaces_its_silent_link() -> None:
    one = FakeVoter("node1")
    async with serving(one, timing=quick_timing(twin_s=0.0)) as url, _dialled(url) as older, _dialled(url) as newer:
        await _greet(older, "node2", life="before a power loss")
        await one.expect_event("connected")
        await _greet(newer, "node2", life="after it")
        await one.expect_event("disconnected")
        await one.expect_event("connected")


async def test_a_voter_learns_which_peer_rejects_it_and_why() -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    two.hello_as = messages.decode_hello(_altered(two.hello_as, disk_id=RETIRED))
    async with serving(one) as url, serving(two, urls={"node1": url}):
        await until(lambda: two.rejections)
    assert two.rejections[0] == ("node1", "this disk was replaced")


async def test_overflow_closes_the_link_instead_of_dropping_a_frame() -> None:
    one = FakeVoter("node1")
    async with serving(one, timing=quick_timing(queue_bytes=1000)) as url, _dialled(url) as socket:
        await _greet(socket, "node2")
        await one.expect_event("connected")
        link = one.links[0]
        link.send(b"x" * 1000)
        assert await socket.receive_bytes() == b"x" * 1000
        for _ in range(4):
            link.send(b"y" * 300)
        link.send(b"z")
        assert await _farewell(socket) == "send queue overflow: more than 1000 bytes"
        await one.expect_event("disconnected")
        link.send(b"after the end")
        link.close("again")
    assert one.notes.empty()


async def test_a_peer_that_stops_reading_overflows_and_is_disconnected() -> None:
    one = FakeVoter("node1")
    async with serving(one, timing=quick_timing(queue_bytes=1 << 20)) as url, _dialled(url) as socket:
        await _greet(socket, "node2")
        await one.expect_event("connected")
        async with asyncio.timeout(30):
            while one.notes.empty():
                one.links[0].send(bytes(1 << 16))
                await asyncio.sleep(0)
        await one.expect_event("disconnected")


async def test_a_connection_reset_with_a_full_send_buffer_is_closed() -> None:
    one = FakeVoter("node1")
    async with serving(one, timing=quick_timing(queue_bytes=64 << 20)) as url:
        async with _dialled(url) as socket:
            await _greet(socket, "node2")
            await one.expect_event("connected")
            for _ in range(400):
                one.links[0].send(bytes(1 << 16))
            await socket.receive_bytes()
            raw = socket.get_extra_info("socket")
            raw.setsockopt(socket_module.SOL_SOCKET, socket_module.SO_LINGER, struct.pack("ii", 1, 0))
        await one.expect_event("disconnected")


async def test_a_dialled_connection_reset_with_a_full_send_buffer_is_redialled() -> None:
    two = FakeVoter("node2")
    mute = await _mute_listener()
    async with serving(two, urls={"node1": mute.url}, timing=quick_timing(queue_bytes=64 << 20)):
        await two.expect_event("connected")
        for _ in range(400):
            two.links[0].send(bytes(1 << 16))
        await mute.reset()
        await two.expect_event("disconnected")
        await two.expect_event("connected")
        await mute.close()


async def test_frames_up_to_the_limit_pass_and_longer_ones_end_the_link() -> None:
    one = FakeVoter("node1")
    with structlog.testing.capture_logs() as lines:
        async with serving(one) as url, _dialled(url) as socket:
            await _greet(socket, "node2")
            await one.expect_event("connected")
            await socket.send_bytes(bytes(messages.MAX_FRAME_BYTES))
            assert await one.expect_event("received") == bytes(messages.MAX_FRAME_BYTES)
            with contextlib.suppress(OSError):  # the head of the frame tells its length: it may be cut off at once
                await socket.send_bytes(bytes(MAX_MESSAGE_BYTES))
            await one.expect_event("disconnected")
    assert lines[-1]["why"] == "WebSocket protocol error (code 1009)"


async def test_a_listener_notices_a_peer_that_is_dead() -> None:
    one = FakeVoter("node1")
    async with serving(one, timing=quick_timing(heartbeat_s=0.1)) as url, _dialled(url, autoping=False) as socket:
        await _greet(socket, "node2")
        await one.expect_event("connected")
        await one.expect_event("disconnected")


async def test_a_dialler_notices_a_peer_that_is_dead() -> None:
    two = FakeVoter("node2")
    mute = await _mute_listener()
    async with serving(two, urls={"node1": mute.url}, timing=quick_timing(heartbeat_s=0.1)):
        await two.expect_event("connected")
        await two.expect_event("disconnected")
    await mute.close()


class _Mute:
    """A listener that greets as node1 and then never reads again."""

    def __init__(
        self,
        url: str,
        runner: aiohttp.web.ServerRunner,
        greeted: asyncio.Queue[aiohttp.web.WebSocketResponse],
        released: asyncio.Event,
    ) -> None:
        self.url = url
        self.greeted = greeted
        self._runner = runner
        self._released = released

    async def reset(self) -> None:
        """Reset the connection once what it was sent no longer fits: its receiver is paused by then."""
        socket = await self.greeted.get()
        raw = socket.get_extra_info("socket")
        raw.setsockopt(socket_module.SOL_SOCKET, socket_module.SO_LINGER, struct.pack("ii", 1, 0))
        assert socket._req is not None
        assert socket._req.transport is not None
        socket._req.transport.abort()

    async def close(self) -> None:
        for site in self._runner.sites:
            await stop_accepting(site._server)
        self._released.set()
        await self._runner.cleanup()


async def _mute_listener() -> _Mute:
    released = asyncio.Event()
    greeted: asyncio.Queue[aiohttp.web.WebSocketResponse] = asyncio.Queue()

    async def handle(request: aiohttp.web.BaseRequest) -> aiohttp.web.WebSocketResponse:
        socket = aiohttp.web.WebSocketResponse(timeout=0.1)
        await socket.prepare(request)
        await socket.receive()
        await socket.send_bytes(messages.encode_hello(hello_of("node1")))
        greeted.put_nowait(socket)
        await released.wait()
        return socket

    runner = aiohttp.web.ServerRunner(aiohttp.web.Server(handle))
    await runner.setup()
    site = aiohttp.web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    return _Mute(f"http://127.0.0.1:{runner.addresses[0][1]}", runner, greeted, released)


async def test_stopping_the_transport_closes_every_link_at_both_ends() -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    async with contextlib.AsyncExitStack() as dialled, asyncio.TaskGroup() as group:
        async with serving(one) as url:
            socket = await dialled.enter_async_context(_dialled(url))
            await _greet(socket, "node3")
            await one.expect_event("connected")
            farewell = group.create_task(_farewell(socket))
        await one.expect_event("disconnected")
    assert farewell.result() == "this voter is shutting down"
    async with serving(FakeVoter("node1")) as url:
        async with serving(two, urls={"node1": url}):
            await two.expect_event("connected")
        await two.expect_event("disconnected")


async def test_nothing_is_delivered_after_a_link_is_closed() -> None:
    one = FakeVoter("node1")
    one.close_on_frame = b"bad"
    async with serving(one) as url, _dialled(url) as socket:
        await _greet(socket, "node2")
        await one.expect_event("connected")
        for frame in [b"good", b"bad", *[b"late"] * 500]:
            await socket.send_bytes(frame)
        assert [await one.expect_event("received") for _ in range(2)] == [b"good", b"bad"]
        await one.expect_event("disconnected")
    assert one.notes.empty()


async def test_the_handshake_timeout_does_not_apply_to_an_established_link() -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    clock = asyncio.get_running_loop().time
    async with serving(one) as url, serving(two, urls={"node1": url}, timing=quick_timing(handshake_s=0.2)):
        await two.expect_event("connected")
        await one.expect_event("connected")
        later_s = clock() + 0.4
        while clock() < later_s:
            one.links[0].send(b"frame")
            assert await two.expect_event("received") == b"frame"
    assert len(two.links) == 1


async def test_no_link_is_accepted_while_the_transport_is_stopped() -> None:
    one = FakeVoter("node1")
    async with serving(one, running=False) as url, _dialled(url) as socket:
        await socket.send_bytes(messages.encode_hello(hello_of("node2")))
        assert await _farewell(socket) == "node1 is not accepting connections"
    assert one.notes.empty()
