"""An authenticated, ordered connection between two voters, with a bounded send queue."""

import asyncio
import contextlib
import socket as sockets
from collections import deque
from collections.abc import Callable
from typing import Final

import aiohttp
from aiohttp import web

from fencepost.cluster import messages

CLOSE_TIMEOUT_S: Final = 1.0
UNACKNOWLEDGED_MS: Final = 5_000
_CLOSE_CODE: Final = 4000  # of the range that RFC 6455 leaves to applications
_MAX_REASON_BYTES: Final = 120

CONNECTION_ERRORS: Final = (OSError, aiohttp.ClientError)  # raised once the connection is lost

Socket = aiohttp.ClientWebSocketResponse | web.WebSocketResponse


class PeerLink:
    """A `ports.Link` over a WebSocket that has completed the hello exchange.

    Frames are sent in order. The link closes once, with one reason, and delivers nothing afterwards.

    Attributes:
        session: a unique connection ID, the same at both ends.
        life: the ID of the peer's process.
        last_received_s: loop time of the last received frame.
    """

    def __init__(self, socket: Socket, *, hello: messages.Hello, session: str, queue_bytes: int) -> None:
        """Take ownership of `socket`, given the peer's `hello`. Queueing more than `queue_bytes` closes the link."""
        self._socket = socket
        self.peer, self.disk_id, self.session = hello.name, hello.disk_id, session
        self.life, self.last_received_s = hello.life, asyncio.get_running_loop().time()
        self._queue_bytes = queue_bytes
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._ready = asyncio.Event()
        self._closed = asyncio.Event()
        self._close_reason = ""
        self._closed_locally = False

    @property
    def host(self) -> str | None:
        """The IP address of the other end; None once the connection is lost."""
        address = self._socket.get_extra_info("peername")
        return address[0] if address else None

    def send(self, frame: bytes) -> None:
        """Queue a frame without blocking or raising. Overflow closes the link."""
        if self._closed.is_set():
            return
        if self._queued_bytes + len(frame) > self._queue_bytes:
            self.close(f"send queue overflow: more than {self._queue_bytes} bytes")
            return
        self._queue.append(frame)
        self._queued_bytes += len(frame)
        self._ready.set()

    def close(self, why: str) -> None:
        """Close the link and send the reason to the peer. Queued frames are lost. Idempotent."""
        self._closed_locally = self._closed_locally or not self._closed.is_set()
        self._mark_closed(why)

    async def run(self, on_frame: Callable[[PeerLink, bytes], None]) -> str:
        """Exchange frames until either side closes or the heartbeat times out; return the reason.

        Closing the socket takes at most `CLOSE_TIMEOUT_S` more.

        Args:
            on_frame: called with each frame in order; must not block.
        """
        _set_tcp_user_timeout(self._socket)
        async with asyncio.TaskGroup() as group:
            both = [group.create_task(self._send_all()), group.create_task(self._receive_all(on_frame))]
            await self._closed.wait()
            for task in both:
                task.cancel()
        await close_socket(
            self._socket,
            messages.encode_goodbye(self.session, self._close_reason) if self._closed_locally else None,
            self._close_reason,
        )
        return self._close_reason

    def _mark_closed(self, why: str) -> None:
        """Record the first close reason, discard unsent frames and signal that the link has closed."""
        if not self._closed.is_set():
            self._close_reason = why
            self._queue.clear()
            self._closed.set()

    async def _send_all(self) -> None:
        """Send frames as they are queued until the connection breaks, then mark the link closed."""
        while True:
            await self._ready.wait()
            self._ready.clear()
            while self._queue:
                frame = self._queue.popleft()
                try:
                    await self._socket.send_bytes(frame)
                except CONNECTION_ERRORS:
                    self._mark_closed("the connection broke")
                    return
                self._queued_bytes -= len(frame)  # counted until the socket has taken it

    async def _receive_all(self, on_frame: Callable[[PeerLink, bytes], None]) -> None:
        """Pass each binary frame to `on_frame` and update `last_received_s`; anything else marks the link closed."""
        now_s = asyncio.get_running_loop().time
        while True:
            try:
                message = await self._socket.receive()
            except CONNECTION_ERRORS:  # aiohttp could not answer a ping: the peer has gone since
                self._mark_closed("the connection broke")
                return
            if self._closed.is_set():
                return
            if message.type is not aiohttp.WSMsgType.BINARY:
                self._mark_closed(close_reason(message))
                return
            self.last_received_s = now_s()
            on_frame(self, message.data)


def close_reason(message: aiohttp.WSMessage) -> str:
    """Describe the disconnect that a non-binary WebSocket message implies."""
    if message.type is aiohttp.WSMsgType.CLOSE:
        return f"the peer closed: {message.extra or f'code {message.data}'}"
    if message.type is aiohttp.WSMsgType.TEXT:
        return "the peer sent text instead of a binary frame"
    if isinstance(message.data, aiohttp.WebSocketError):
        return f"WebSocket protocol error (code {int(message.data.code)})"
    return "the connection broke"


async def close_socket(socket: Socket, last_frame: bytes | None, why: str) -> None:
    """Send a last frame, if there is one, and close the socket, within `CLOSE_TIMEOUT_S`; ignore a broken connection."""
    with contextlib.suppress(*CONNECTION_ERRORS):
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            if last_frame is not None:
                await socket.send_bytes(last_frame)
            await socket.close(code=_CLOSE_CODE, message=why.encode("ascii", "replace")[:_MAX_REASON_BYTES])


def _set_tcp_user_timeout(socket: Socket) -> None:
    """Let the kernel drop a peer that stops acknowledging, so that unsent frames do not outlive their link."""
    tcp = socket.get_extra_info("socket")
    if tcp is not None and hasattr(sockets, "TCP_USER_TIMEOUT"):  # Linux only; elsewhere the heartbeat must do
        tcp.setsockopt(sockets.IPPROTO_TCP, sockets.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS)
