"""Serves the console's application with the connection limit and header deadline of a voter's listeners.

The console cannot check a token itself, so it protects every complete request from eviction until its response begins.
Idle connections, incomplete requests, event streams and downloads can be evicted; browsers reconnect their streams.
"""

import socket as sockets
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, NoReturn

import structlog
from aiohttp import web

from fencepost.cluster.errors import FailStop
from fencepost.cluster.http.accepting import accept_connections, stop_accepting
from fencepost.cluster.http.aiohttp_server import GuardedConnection, GuardedServer

MAX_CONNECTIONS: Final = 1_024
"""Twice the number of requests that the API proxy forwards at once."""
MAX_HEADER_BYTES: Final = 8_190
SHUTDOWN_S: Final = 1.0
"""Event streams never finish, so they are closed after this; browsers reconnect."""

_log = structlog.get_logger("fencepost.console")


class ConsoleListener:
    """Runs an application on a `GuardedServer`. Create it in the event loop, and serve it only once."""

    def __init__(self, app: web.Application, max_connections: int) -> None:
        app.on_response_prepare.append(self._allow_eviction)
        self._runner = web.AppRunner(app)
        self._unanswered: set[web.RequestHandler] = set()
        self._http = GuardedServer(
            self._handle,
            has_valid_token=lambda _: True,  # so a malformed request gets 400, not 401
            fail_stop=_reraise,
            max_header_bytes=MAX_HEADER_BYTES,
            max_connections=max_connections,
            max_slow_per_caller=max_connections,
        )

    @asynccontextmanager
    async def serving(
        self, socket: sockets.socket, tls: ssl.SSLContext | None, shutdown_s: float = SHUTDOWN_S
    ) -> AsyncIterator[None]:
        """Accept connections on a bound socket during the block, then close it and all connections."""
        await self._runner.setup()
        assert self._runner.server is not None
        self._http.request_factory = self._runner.server.request_factory
        server = await accept_connections(self._http, socket, tls)
        try:
            yield
        finally:
            await stop_accepting(server)
            self._http.pre_shutdown()
            await self._http.shutdown(shutdown_s)
            await self._runner.cleanup()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Pass a request to the application, and protect its connection once the whole body has arrived.

        An unexpected error becomes 500, or `ConnectionAbortedError` if the response has begun.
        """
        assert self._runner.server is not None
        self._unanswered.add(request.protocol)
        request.content.on_eof(partial(self._protect, _connection_of(request)))
        try:
            return await self._runner.server.request_handler(request)
        except web.HTTPException:
            raise
        except Exception as error:
            if not isinstance(error, ConnectionError):
                _log.error("request failed", error=type(error).__name__)
            if request.writer.output_size > 0:
                raise ConnectionAbortedError("the response is already partly sent") from error
            response = web.Response(status=500, text="Internal error. See the console’s log.")
            response.force_close()
            return response
        finally:
            self._unanswered.discard(request.protocol)

    def _protect(self, connection: GuardedConnection) -> None:
        """Protect a connection from eviction, unless its request was answered before the body arrived."""
        if connection in self._unanswered:
            self._http.protect_from_eviction(connection)

    async def _allow_eviction(self, request: web.Request, _: web.StreamResponse) -> None:
        """Make a connection evictable when its response begins, so that endless streams cannot fill the server."""
        self._unanswered.discard(request.protocol)
        self._http.release(_connection_of(request))


def _connection_of(request: web.BaseRequest) -> GuardedConnection:
    """Return the connection that a request arrived on."""
    assert isinstance(request.protocol, GuardedConnection)
    return request.protocol


def _reraise(stop: FailStop) -> NoReturn:
    """Raise a fatal error again. Only a voter's storage raises one, so none is expected here."""
    raise stop
