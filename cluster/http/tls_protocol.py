"""Server-side TLS that counts connections toward the limit before their handshake.

asyncio notifies a protocol only after the handshake, so a stalled handshake would otherwise hold an uncounted
descriptor.
"""

import asyncio
import ssl
from asyncio.sslproto import SSLProtocol
from typing import Final, override

from fencepost.cluster.http.aiohttp_server import GuardedConnection, GuardedServer
from fencepost.cluster.http.pacing import Pacer
from fencepost.tls.faults import describe_tls_error

HANDSHAKE_S: Final = 10
SHUTDOWN_S: Final = 1.0
"""TLS shutdown timeout."""
HANDSHAKE_STEPS_PER_ITERATION: Final = 8
"""A handshake has two steps, of about 0.5 ms of CPU time each."""


class TlsProtocolFactory:
    """A protocol factory that wraps each HTTP connection in TLS."""

    def __init__(self, http: GuardedServer, context: ssl.SSLContext) -> None:
        """Later changes to `context` apply to new connections."""
        self._http = http
        self._context = context
        self._loop = asyncio.get_running_loop()
        self.pacer = Pacer(HANDSHAKE_STEPS_PER_ITERATION)

    def __call__(self) -> asyncio.BaseProtocol:
        """Return the protocol of one new connection."""
        return _TlsProtocol(self._http(), self._context, self._loop, self._http, self.pacer)


class _TlsProtocol(SSLProtocol):
    """Performs the handshake, and hands the connection to HTTP only on success."""

    max_size = 32 * 1024  # per-connection buffer; asyncio's default is eight times larger

    def __init__(
        self,
        connection: GuardedConnection,
        context: ssl.SSLContext,
        loop: asyncio.AbstractEventLoop,
        server: GuardedServer,
        pacer: Pacer,
    ) -> None:
        """Set up server-side TLS for `connection`; a failed handshake is reported to `server`."""
        self._guarded, self._pacer = connection, pacer
        self._server, self._log_error = server, server.protocol_errors.log_once
        self._address = "?"
        self._received_data = self._is_deferred = False
        handshake: asyncio.Future[None] = loop.create_future()
        handshake.add_done_callback(self._report_handshake_failure)
        super().__init__(
            loop,
            connection,
            context,
            handshake,
            server_side=True,
            ssl_handshake_timeout=HANDSHAKE_S,
            ssl_shutdown_timeout=SHUTDOWN_S,
        )

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Reserve a connection slot and start the handshake, or abort the connection if no slot is free."""
        assert isinstance(transport, asyncio.Transport)
        self._raw_transport = transport
        self._address = str((transport.get_extra_info("peername") or "?")[0])
        if self._guarded.reserve_slot(transport, is_tls=True):
            super().connection_made(transport)
        else:
            transport.abort()

    @override
    def buffer_updated(self, nbytes: int) -> None:
        """Record that the client has sent data, then process the bytes as usual."""
        self._received_data = True
        super().buffer_updated(nbytes)

    def _do_handshake(self) -> None:
        """Process the received handshake messages, now or when the pacer allows it.

        A deferred connection is still read once, so that no step is wasted on a client that has given up.
        """
        if self._is_deferred:
            self._raw_transport.pause_reading()
        elif not self._received_data or self._pacer.try_step():
            super()._do_handshake()  # type: ignore[misc]  # missing from typeshed
        else:
            self._is_deferred = True
            self._pacer.defer(self._continue_handshake)

    def _continue_handshake(self) -> None:
        if not self._raw_transport.is_closing():
            self._is_deferred = False
            self._raw_transport.resume_reading()
            super()._do_handshake()  # type: ignore[misc]  # missing from typeshed

    @override
    def connection_lost(self, exc: BaseException | None) -> None:
        """Release the slot, even if the handshake failed, and break the reference cycles of aiohttp and asyncio.

        Collecting those of a fleet's connections would stop the loop for hundreds of milliseconds.
        """
        self._guarded.release_slot()
        if not self._guarded.was_connected:
            self._guarded.connection_lost(exc)
        vars(self._raw_transport).pop("_read_ready_cb", None)
        super().connection_lost(exc)

    def _report_handshake_failure(self, handshake: asyncio.Future[None]) -> None:
        """Log and record a failed handshake, except for port probes that sent no data."""
        fault = handshake.exception()
        if fault is None or not self._received_data:
            return
        self._server.record_failed_handshake()
        if self._is_deferred:  # it gave up waiting
            return
        if isinstance(fault, ConnectionResetError):
            self._log_error(self._address, "the client disconnected on receiving this host's certificate; see its log")
        elif why := describe_tls_error(fault):
            self._log_error(self._address, why)
