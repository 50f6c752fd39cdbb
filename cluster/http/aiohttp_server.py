"""Hardens aiohttp's server against leaked headers, swallowed fatal errors and connection exhaustion.

On a NUL or an oversized header, aiohttp responds 400 before any handler runs, logs part of the header, and resets the
connection before a large sender can read the response. A BaseException in a handler kills only that connection's task.
This server instead responds with problem details and lingers, never logs request contents, and propagates `FailStop` so
that the process exits.

Headers have a deadline, and idle connections are evicted for new ones, so opening many connections cannot lock out
other clients.
"""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import islice
from typing import Any, BinaryIO, Final, override

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http_exceptions import HttpProcessingError, LineTooLong

from fencepost.cluster.errors import FailStop
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.load_limits import overloaded_problem
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem, headers_too_large, malformed_request, unauthorized
from fencepost.log import LogThrottle, get_logger

LINGER_S: Final = 2.0
LINGER_MAX_BYTES: Final = 16 << 20
MAX_HEADERS: Final = 128
HEADER_TIMEOUT_S: Final = 10.0
"""Timeout for a request's headers, from their first byte or from the connection."""
IDLE_S: Final = 75.0
"""Keep-alive timeout. It exceeds that of reverse proxies, which would otherwise reuse closed connections."""
LOG_INTERVAL_S: Final = 60.0
MAX_HANDSHAKES: Final = 256
"""Concurrent TLS handshakes. `pacing.PacedSocket` keeps prompt clients well below this."""
MAX_SPARED: Final = 64
NEW_S: Final = 5.0
"""How long a new connection may be spared from eviction."""
RECONNECT_S: Final = 30.0
"""How long after an eviction a failed handshake may be that client's attempt to return."""

_AUTHORIZATION: Final = re.compile(rb"^authorization:[ \t]*([^\r\n]*)", re.IGNORECASE | re.MULTILINE)

_CLIENT_HELLO: Final = b"\x16\x03"
UNEXPECTED_TLS: Final = (
    "the client uses TLS, but this listener uses plain HTTP: configure [tls] here, or use http:// on the client"
)
TOO_LARGE: Final = "request headers too large: send fewer or shorter headers"
UNREADABLE: Final = "malformed HTTP request: check the client at that address"

_AIOHTTP_LOGGERS: Final = ("access", "client", "internal", "server", "web", "websocket")

_log = get_logger("cluster.listener")
SUPPRESS_S: Final = 3_600.0
"""How long to suppress a repeated error from one address. Voters redial several times a second."""


class ProtocolErrorLog:
    """Logs clients' HTTP and TLS errors, suppressing recent repeats of the same error from the same address."""

    def __init__(self, mono_s: Callable[[], float]) -> None:
        self._mono_s = mono_s
        self._throttle = LogThrottle(SUPPRESS_S)

    def log_once(self, address: str, why: str) -> None:
        """Log a client's error at most once per `SUPPRESS_S`."""
        if self._throttle.allows(self._mono_s(), (address, why)):
            _log.warning("client protocol error", caller=address, why=why)


class GuardedServer(web.Server):
    """Creates a `GuardedConnection` per client and enforces the connection limits.

    A connection is *held* while a complete, authenticated request is being handled. All others are *waiting*. A full
    server evicts the longest-waiting one; a normal client sends its request long before that.

    Each credential may also have a limited number of *slow* connections, which are still sending a body or reading a
    response. The oldest is evicted for a new one, so a client cannot lock itself out either.
    """

    def __init__(
        self,
        handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
        *,
        has_valid_token: Callable[[Sequence[bytes]], bool],
        fail_stop: Callable[[FailStop], None],
        max_header_bytes: int,
        max_connections: int,
        max_slow_per_caller: int,
        pool: ConnectionPool | None = None,
        turned_away: Callable[[], None] = lambda: None,
    ) -> None:
        """Configure the server and redact aiohttp's logs.

        Args:
            handler: handles one request; must not raise.
            has_valid_token: whether the Authorization headers contain a valid token.
            fail_stop: receives a `FailStop` raised by `handler`. That request gets no response.
            max_header_bytes: limit for the request line and for each header.
            max_connections: if this many are held, a new one gets 503 and is closed.
            max_slow_per_caller: slow connections per credential.
            pool: a further limit on connections, shared with other servers.
            turned_away: called when a new connection is rejected or evicted before its first response, when a
                handshake fails soon after an eviction, and while connections wait long to be accepted.
        """
        super().__init__(handler)
        redact_aiohttp_logs()
        self._fail_stop = fail_stop
        self._max_header_bytes = max_header_bytes
        self._max_connections = max_connections
        self._max_slow_per_caller = max_slow_per_caller
        self._pool, self._turned_away = pool or ConnectionPool(max_connections, listeners=1), turned_away
        self._pool.join(self)
        self._slow: dict[str, dict[GuardedConnection, None]] = {}  # by caller, oldest first
        self._held: set[GuardedConnection] = set()
        self._handshakes: dict[GuardedConnection, None] = {}  # oldest first
        self._waiting: dict[GuardedConnection, None] = {}  # longest-waiting first
        self._log_throttle, self._evicted_at = LogThrottle(LOG_INTERVAL_S), -RECONNECT_S
        self.has_valid_token = has_valid_token
        self.protocol_errors = ProtocolErrorLog(self._loop.time)

    @property
    def open_count(self) -> int:
        return len(self._held) + len(self._waiting)

    @property
    def waiting_count(self) -> int:
        return len(self._waiting)

    def try_admit(self, connection: GuardedConnection) -> bool:
        """Track a new connection, aborting the longest-idle one if full; False if all are handling requests."""
        is_full = self.open_count >= self._max_connections
        if is_full or not self._pool.has_room(self):
            donor = self if is_full else self._pool.donor_for(self)
            if not donor.evict_waiting():
                self._log_full(rejected=True)
                self._turned_away()
                return False
        self._waiting[connection] = None
        return True

    def evict_waiting(self) -> bool:
        """Abort the longest-waiting connection that is not spared; False if none is waiting.

        Up to half are spared while they are new. Otherwise, clients that all retry could keep evicting each other
        before any has finished its handshake.
        """
        oldest = next(iter(self._waiting), None)
        if oldest is None:
            return False
        for oldest in islice(self._waiting, min(len(self._waiting) // 2, MAX_SPARED) + 1):
            if not oldest.is_new:
                break
        self._evict(oldest)
        return True

    def _evict(self, connection: GuardedConnection) -> None:
        self._log_full(rejected=False)
        self.untrack(connection)
        connection.drop()
        self._evicted_at = self._loop.time()
        if not connection.was_answered:
            self._turned_away()

    def record_failed_handshake(self) -> None:
        """Count it as turned away if an eviction may have forced it: under load, handshakes can time out."""
        if self._loop.time() - self._evicted_at < RECONNECT_S:
            self._turned_away()

    def record_long_backlog(self) -> None:
        """Count it as turned away: clients that time out in the accept queue leave no other trace."""
        self._turned_away()

    def begin_handshake(self, connection: GuardedConnection) -> None:
        """Track a new TLS handshake, and abort the oldest one if there are too many."""
        self._handshakes[connection] = None
        if len(self._handshakes) > MAX_HANDSHAKES:
            self._evict(next(iter(self._handshakes)))

    def end_handshake(self, connection: GuardedConnection) -> None:
        """Stop tracking a connection's handshake. Idempotent."""
        self._handshakes.pop(connection, None)

    def protect_from_eviction(self, connection: GuardedConnection) -> None:
        """Move a waiting connection to the held set, so that a full server cannot evict it until `release`."""
        if connection in self._waiting:
            del self._waiting[connection]
            self._held.add(connection)

    def release(self, connection: GuardedConnection) -> None:
        """Make a held connection evictable again."""
        if connection in self._held:
            self._held.remove(connection)
            self._waiting[connection] = None

    @contextmanager
    def counting_as_slow(self, connection: GuardedConnection, caller: str) -> Iterator[None]:
        """Count a connection as slow and evictable in the block; abort the caller's oldest if it has too many."""
        self.release(connection)
        if connection in self._waiting:  # it made progress, so move it to the back
            self._waiting[connection] = self._waiting.pop(connection)
        slow = self._slow.setdefault(caller, {})
        slow[connection] = None
        if len(slow) > self._max_slow_per_caller:
            oldest = next(iter(slow))
            del slow[oldest]
            oldest.drop()
        try:
            yield
        finally:
            slow.pop(connection, None)
            if not slow and self._slow.get(caller) is slow:
                del self._slow[caller]

    def untrack(self, connection: GuardedConnection) -> None:
        """Stop tracking a closed connection. Idempotent."""
        self.end_handshake(connection)
        self._held.discard(connection)
        self._waiting.pop(connection, None)

    @override
    def pre_shutdown(self) -> None:
        """Take no more requests. Abort unfinished TLS handshakes: aiohttp has yet to see them, and would serve them."""
        super().pre_shutdown()
        for connection in self._handshakes:
            connection.drop()

    def _log_full(self, *, rejected: bool) -> None:
        """Warn, at most once a minute, that new connections are `rejected`, or else that waiting ones are evicted."""
        if self._log_throttle.allows(self._loop.time()):
            event = "connections rejected" if rejected else "waiting connections dropped for new ones"
            _log.warning(event, open=self.open_count, answering=len(self._held))

    def __call__(self) -> GuardedConnection:
        """Return the protocol of one new connection."""
        return GuardedConnection(
            self,
            loop=self._loop,
            fail_stop=self._fail_stop,
            access_log=None,
            auto_decompress=False,  # a small body must not grow past the body limit
            keepalive_timeout=IDLE_S,
            lingering_time=LINGER_S,
            max_line_size=self._max_header_bytes,
            max_field_size=self._max_header_bytes,
            max_headers=MAX_HEADERS,
        )


class GuardedConnection(web.RequestHandler):
    """A client connection with a header deadline and safe handling of malformed requests."""

    def __init__(self, server: GuardedServer, *, fail_stop: Callable[[FailStop], None], **settings: Any) -> None:  # noqa: ANN401 - aiohttp's own settings, passed on
        super().__init__(server, **settings)
        self._server = server
        self._fail_stop = fail_stop
        self._refused = self.was_connected = self.was_answered = False
        self._caller: str | None = None
        self._discarded_bytes = 0
        self._disconnected = asyncio.Event()
        self._raw_transport: asyncio.Transport | None = (
            None  # aiohttp clears its own reference before the client has read the whole response
        )
        self._head = b""
        self._opened_s = self._loop.time()
        self._header_deadline: asyncio.TimerHandle | None = None

    @property
    def is_new(self) -> bool:
        """Whether it opened recently, and has yet to send the headers of its first request."""
        return not (self.was_answered or self._caller) and self._loop.time() - self._opened_s < NEW_S

    def reserve_slot(self, transport: asyncio.Transport, *, is_tls: bool = False) -> bool:
        """Reserve a slot and start the header deadline, before any TLS handshake; False if the server is full.

        This may evict a waiting connection. With `is_tls`, it also counts toward the limit on TLS handshakes.
        """
        if not self._server.try_admit(self):
            return False
        if is_tls:
            self._server.begin_handshake(self)
        self._raw_transport = transport
        self._header_deadline = self._loop.call_later(HEADER_TIMEOUT_S, self.drop)
        return True

    def release_slot(self) -> None:
        """Release the connection slot and cancel the header deadline. Idempotent."""
        self._server.untrack(self)
        self._cancel_header_deadline()

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Serve, or answer 503 if the server is full: the links to other voters need descriptors too.

        Either way, the connection stops counting as a TLS handshake. A slot is reserved unless it already has one.
        """
        assert isinstance(transport, asyncio.Transport)
        self.was_connected = True
        self._server.end_handshake(self)
        if self._raw_transport is not None or self.reserve_slot(transport):
            super().connection_made(transport)
            return
        self._refused = True
        transport.write(_raw_response(overloaded_problem()))
        transport.close()

    @contextmanager
    def reading_body(self, caller: str) -> Iterator[None]:
        """Treat the connection as slow while the block reads the body, then protect it until the response is ready."""
        self._caller = caller
        with self._server.counting_as_slow(self, caller):
            yield
        self._server.protect_from_eviction(self)

    def drop(self) -> None:
        """Abort the connection, discarding unsent and unread data."""
        if self._raw_transport is not None:
            self._raw_transport.abort()

    @override
    async def start(self) -> None:
        """Serve requests until the connection closes, and pass any `FailStop` to the `fail_stop` callback."""
        try:
            await super().start()
        except FailStop as stop:
            self._fail_stop(stop)

    @override
    def data_received(self, data: bytes) -> None:
        """Parse bytes and update the header deadline. After a rejection, discard them so the client can finish.

        The connection is closed once more than `LINGER_MAX_BYTES` were discarded.
        """
        if not self._refused:
            self._head = data[: self.max_field_size]
            super().data_received(data)
            self._update_header_deadline()
            return
        self._discarded_bytes += len(data)
        if self._discarded_bytes > LINGER_MAX_BYTES:
            self.force_close()

    @override
    def connection_lost(self, exc: BaseException | None) -> None:
        """Wake the tasks that wait for the disconnect, and release the connection's slot."""
        self._disconnected.set()
        self.release_slot()
        super().connection_lost(exc)

    @override
    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send the response. The connection is evictable while the client reads it.

        If the request was authorized, it meanwhile counts toward its caller's limit of slow connections.
        """
        caller, self._caller, self.was_answered = self._caller, None, True
        if caller is None:
            self._server.release(self)
            return await super().finish_response(request, resp, start_time)
        with self._server.counting_as_slow(self, caller):
            return await super().finish_response(request, resp, start_time)

    @override
    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Log a malformed request and respond: 431 if it is too large, 400 if it has a valid token, otherwise 401.

        Further input is discarded and the connection closes. Raises `ConnectionError` if a response has begun.
        """
        del status, message  # both quote the request
        if request.writer.output_size > 0:
            raise ConnectionError("the response is already partly sent")
        assert isinstance(exc, HttpProcessingError), f"{type(exc).__name__} left the listener's middleware"
        self._refused = True
        too_large = isinstance(exc, LineTooLong) or "Too many headers" in exc.message
        is_tls = self._head.startswith(_CLIENT_HELLO)
        self._server.protocol_errors.log_once(
            request.remote or "?", UNEXPECTED_TLS if is_tls else TOO_LARGE if too_large else UNREADABLE
        )
        if too_large:
            problem = headers_too_large(self.max_field_size)
        else:
            problem = (
                malformed_request()
                if self._server.has_valid_token(_AUTHORIZATION.findall(self._head))
                else unauthorized()
            )
        return _LingeringResponse(problem, self._linger)

    def _update_header_deadline(self) -> None:
        """Start the timer that drops the connection if headers are incomplete; cancel it once they are complete."""
        is_partial = self._waiter is not None and not self._waiter.done()
        if not is_partial:
            self._cancel_header_deadline()
        elif self._header_deadline is None:
            self._header_deadline = self._loop.call_later(HEADER_TIMEOUT_S, self.drop)

    def _cancel_header_deadline(self) -> None:
        """Cancel the timer that drops a connection with incomplete headers."""
        if self._header_deadline is not None:
            self._header_deadline.cancel()
            self._header_deadline = None

    async def _linger(self) -> None:
        """Half-close, then wait up to `LINGER_S` for the client to close, so a reset cannot discard the response."""
        transport = self.transport
        if transport is None:
            return
        if transport.can_write_eof():
            transport.write_eof()
        try:
            async with asyncio.timeout(LINGER_S):
                await self._disconnected.wait()
        except TimeoutError:
            self.force_close()


def _raw_response(problem: Problem) -> bytes:
    """Serialize a problem as a complete HTTP/1.1 response with `Connection: close`."""
    body = problem.body()
    head = [f"HTTP/1.1 {problem.status} {problem.title}", f"Content-Type: {CONTENT_TYPE}"]
    head += [f"{name}: {value}" for name, value in problem.headers.items()]
    head += [f"Content-Length: {len(body)}", "Connection: close", "", ""]
    return "\r\n".join(head).encode("ascii") + body


class FileResponse(web.Response):
    """Streams an open file and always closes it. aiohttp does not for HEAD, an early hang-up or an unseekable file."""

    def __init__(self, status: int, file: BinaryIO, headers: Mapping[str, str]) -> None:
        super().__init__(status=status, body=file, headers=headers)
        self._file = file

    @override
    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        """Send the headers; close the file if that fails, since `write_eof` is then not called."""
        with ExitStack() as undoing:
            undoing.callback(self._close_file)
            writer = await super().prepare(request)
            undoing.pop_all()
        return writer

    @override
    async def write_eof(self, data: bytes = b"") -> None:
        """Send the file, then close it."""
        try:
            await super().write_eof(data)
        finally:
            self._close_file()

    def _close_file(self) -> None:
        asyncio.get_running_loop().run_in_executor(None, self._file.close)  # freeing a large unlinked file is slow


class _LingeringResponse(web.Response):
    """A final response that lingers until the client stops sending."""

    def __init__(self, problem: Problem, linger: Callable[[], Awaitable[None]]) -> None:
        """Build the response for `problem`, with keep-alive disabled."""
        super().__init__(
            status=problem.status, body=problem.body(), headers={**problem.headers, "Content-Type": CONTENT_TYPE}
        )
        self._linger = linger
        self.force_close()

    @override
    async def write_eof(self, data: bytes = b"") -> None:
        """Finish the response, then await `linger` before the connection closes."""
        await super().write_eof(data)
        await self._linger()


class _RedactingFilter(logging.Filter):
    """Replaces aiohttp's log records, which may quote a request, with redacted ones."""

    @override
    def filter(self, record: logging.LogRecord) -> bool:
        """Drop the record and log only its level, logger name and exception type instead."""
        error = record.exc_info[0] if record.exc_info else None
        _log.log(record.levelno, "aiohttp reported", logger_name=record.name, error=error.__name__ if error else None)
        return False


_REDACTING_FILTER: Final = _RedactingFilter()


def redact_aiohttp_logs() -> None:
    """Install a process-wide filter that reduces aiohttp's logs to level, logger and exception type. Idempotent."""
    for name in _AIOHTTP_LOGGERS:
        logging.getLogger(f"aiohttp.{name}").addFilter(_REDACTING_FILTER)
