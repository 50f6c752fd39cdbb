"""The HTTP transport of the blocking clients."""

import http.client
import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from urllib.parse import urlsplit

import msgspec

from fencepost.client.messages import (
    CONNECT_TIMEOUT_S,
    MAX_RESPONSE_BYTES,
    InterruptedAfterSending,
    NotSent,
    Request,
    Response,
    ResponseLost,
    describe_handshake_error,
    with_token,
)
from fencepost.failover.probe import OWNER_PATH, OwnerView, read_view
from fencepost.failover.selector import PROBE_TIMEOUT_S, Abandoned, VoterSelector
from fencepost.failover.threads import Watch, WatchedSocket
from fencepost.tls.system_trust import system_context

DOWNLOAD_TIMEOUT_S: Final = 600.0
"""A voter copies its whole database before it sends the first byte."""
CHUNK_BYTES: Final = 1 << 20

FileSink = Callable[[Mapping[str, str], Iterator[bytes]], None]
"""Consumes a download's headers and chunks; raises ResponseLost if they are corrupt. It may leave the chunks unread."""


@dataclass(frozen=True, slots=True)
class HttpTransport:
    """Sends requests with one credential, and stops waiting for those that the selector abandons."""

    selector: VoterSelector
    token: bytes = field(repr=False)
    tls: ssl.SSLContext | None
    describe_tls_error: Callable[[ssl.SSLError], str] = describe_handshake_error

    def send_once(self, request: Request, sink: FileSink | None = None) -> Response | None:
        """Send a request on a connection of its own, as described in `Steps`."""
        watch = self.watch(request)
        connection = self.connect(request, watch)
        if connection is None:
            return None
        try:
            with closing(connection):
                return self.exchange(connection, request, watch, sink)
        except KeyboardInterrupt as interrupt:
            raise InterruptedAfterSending from interrupt

    def watch(self, request: Request) -> Watch:
        return Watch(self.selector, request.voter, self._ask_owner, request.quiet_s)

    def connect(self, request: Request, watch: Watch) -> http.client.HTTPConnection | None:
        """Connect to a request's address; return None if it is unreachable, or raise NotSent."""
        connection = new_connection(request.voter, self.tls, min(CONNECT_TIMEOUT_S, request.timeout_s))
        try:
            watch.call(partial(_connect, connection), clean_up=connection.close)
        except Abandoned as error:
            raise NotSent(str(error), is_temporary=True) from None
        except ssl.SSLError as error:
            raise NotSent(self.describe_tls_error(error)) from error
        except OSError:
            return None
        return connection

    def exchange(
        self, connection: http.client.HTTPConnection, request: Request, watch: Watch, sink: FileSink | None = None
    ) -> Response:
        """Send a request on an open connection; raises ResponseLost."""
        sock = connection.sock
        connection.sock = WatchedSocket(sock, watch, request.timeout_s if sink is None else DOWNLOAD_TIMEOUT_S)
        try:
            return send_request(connection, self.token, request, sink)
        except Abandoned as error:
            raise ResponseLost(str(error)) from None
        finally:
            if connection.sock is not None:  # None once the server has asked to close it
                connection.sock = sock

    def _ask_owner(self, url: str) -> OwnerView | None:
        """Probe on a new connection, which a load balancer may pass to another voter."""
        try:
            with closing(new_connection(url, self.tls, PROBE_TIMEOUT_S)) as connection:
                response = send_request(connection, self.token, Request(url, "GET", OWNER_PATH, {}, b""))
        except ResponseLost:
            return None
        return read_view(response.status, response.body)


def _connect(connection: http.client.HTTPConnection) -> None:
    try:
        connection.connect()
    except TimeoutError:
        if connection.sock is None:
            raise
        # Something accepted the connection, so this may be a load balancer that chose a hung voter.
        raise NotSent("the TLS handshake timed out", is_temporary=True) from None


def new_connection(url: str, tls: ssl.SSLContext | None, timeout_s: float) -> http.client.HTTPConnection:
    """Return an HTTP or HTTPS connection for a validated base URL. It connects on first use."""
    parts = urlsplit(url)
    if parts.scheme == "https":
        return http.client.HTTPSConnection(parts.netloc, timeout=timeout_s, context=tls or system_context())
    return http.client.HTTPConnection(parts.netloc, timeout=timeout_s)


def send_request(
    connection: http.client.HTTPConnection, token: bytes, request: Request, sink: FileSink | None = None
) -> Response:
    """Send one request and read its response, into `sink` if it succeeds. Raises ResponseLost on any I/O failure.

    With `sink`, the returned body is the headers as JSON. Otherwise a body over `MAX_RESPONSE_BYTES` counts as lost.
    """
    try:
        headers = with_token(request, token).headers
        connection.request(request.method, request.http_target, request.body or None, headers)
        response = connection.getresponse()
    except (OSError, http.client.HTTPException) as error:
        raise ResponseLost(f"incomplete response ({type(error).__name__})") from error
    received = {name.lower(): value for name, value in response.getheaders()}
    if sink is not None and response.status < http.HTTPStatus.BAD_REQUEST:
        sink(received, _chunks(response))
        return Response(response.status, received, msgspec.json.encode(received))
    content = bytearray()
    for chunk in _chunks(response):
        content += chunk
        if len(content) > MAX_RESPONSE_BYTES:
            raise ResponseLost(f"the response is longer than {MAX_RESPONSE_BYTES} bytes")
    return Response(response.status, received, bytes(content))


def _chunks(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """Yield a response body; raises ResponseLost if it is truncated."""
    try:
        while chunk := response.read(CHUNK_BYTES):
            yield chunk
    except (OSError, http.client.HTTPException) as error:
        raise ResponseLost(f"incomplete response ({type(error).__name__})") from error
    if response.length:  # a bounded read does not raise when the end is missing
        raise ResponseLost("incomplete response (truncated body)")
