"""Forwards requests to the owner, with both the caller's bearer token and the cluster's."""

import ssl
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

import aiohttp

from fencepost.cluster.http.aiohttp_server import redact_aiohttp_logs
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem
from fencepost.tls.faults import describe_tls_error

PATH: Final = "/cluster/relay"
REFUSALS_PATH: Final = "/cluster/refusals"
STATUS_PATH: Final = "/cluster/status"
MAX_REPLY_BYTES: Final = 8 << 20
CALLER_HEADER: Final = "Fencepost-Caller"
PATH_HEADER: Final = "Fencepost-Path"
RELAYED_HEADER: Final = "Fencepost-Relayed"
IDEMPOTENCY_HEADER: Final = "Idempotency-Key"
_KEPT_HEADERS: Final = ("Allow", "Fencepost-Next", "Fencepost-Stale", "Retry-After", "WWW-Authenticate")
_BUSY: Final = frozenset({429, 503})  # sent by the listener before any handler runs
_REFUSED_BY_LISTENER: Final = frozenset({401, 403, 404, 405, 413, 431})  # likewise


class Unreachable(Exception):
    """The other voter did not handle the request: it was not reached, or its listener refused the request."""


class ReplyLost(Exception):
    """The other voter may have handled the request; its answer did not arrive."""


@dataclass(frozen=True, slots=True)
class RelayRequest:
    """A request to forward to another voter. The token and body are excluded from its repr.

    Attributes:
        path: the path and query as the caller sent them.
        caller: the caller's raw Authorization header, which the receiver verifies again.
    """

    method: str
    path: str
    caller: bytes = field(repr=False)
    body: bytes = field(default=b"", repr=False)
    idempotency_key: str | None = None
    content_type: str = "application/json"


class RelayClient:
    """Forwards requests to other voters' cluster listeners."""

    def __init__(
        self,
        *,
        urls: Mapping[str, str],
        token: bytes,
        connect_s: float = 2.0,
        reply_s: float = 10.0,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """Configure the client; connections are opened per request.

        Args:
            urls: base URL of each voter's cluster listener, looked up for each request.
            token: the cluster bearer token. Assign the attribute to rotate it.
            connect_s: connection timeout.
            reply_s: timeout for the whole request.
            tls: the context for https URLs. A voter's certificate must match its name.
        """
        self._urls = urls
        self.token = token
        self._timeout = aiohttp.ClientTimeout(total=reply_s, connect=connect_s)
        self._tls = tls
        self._session: aiohttp.ClientSession | None = None

    async def relay(self, voter: str, request: RelayRequest) -> Reply:
        """Send one request to one voter and return its answer, of any status.

        Blocks for at most `reply_s`; cancelling it leaves the outcome unknown. Idempotent only with the same idempotency
        key. A POST is sent once; a GET, which changes nothing, may be sent again when its connection breaks.

        Raises:
            Unreachable: the voter did not handle the request.
            ReplyLost: the voter may have handled the request.
        """
        if voter not in self._urls:
            raise Unreachable(f"no address is configured for {voter}")
        try:
            async with self._get_session().request(
                request.method,
                self._urls[voter].rstrip("/") + PATH,
                data=request.body,
                headers=self._headers_for(request),
                allow_redirects=False,
                server_hostname=None if self._tls is None else voter,
            ) as response:
                body = await _read_bounded_body(response, voter)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            why = describe_tls_error(error) or type(error).__name__
            raise Unreachable(f"cannot connect to {voter} ({why})") from None
        except (aiohttp.ClientError, TimeoutError, ConnectionError) as error:
            raise ReplyLost(f"the response from {voter} was lost ({type(error).__name__})") from None
        if RELAYED_HEADER not in response.headers:
            raise _listener_error(voter, response.status)
        kept = {name: response.headers[name] for name in _KEPT_HEADERS if name in response.headers}
        return Reply(response.status, body, response.content_type, kept)

    async def send_refusals(self, voter: str, summary: bytes) -> bool:
        """Send a summary of rejected requests to the owner; return whether it was accepted within `reply_s`."""
        return await self._request_as_voter("POST", voter, REFUSALS_PATH, summary) is not None

    async def fetch(self, voter: str, path: str) -> bytes | None:
        """GET a path of a voter's cluster listener within `reply_s`; return the body, or None after any failure."""
        return await self._request_as_voter("GET", voter, path, None)

    async def _request_as_voter(self, method: str, voter: str, path: str, body: bytes | None) -> bytes | None:
        try:
            async with self._get_session().request(
                method,
                self._urls[voter].rstrip("/") + path,
                data=body,
                headers={"Authorization": f"Bearer {self.token.decode('ascii')}"},
                allow_redirects=False,
                server_hostname=None if self._tls is None else voter,
            ) as response:
                return await _read_bounded_body(response, voter) if response.status == HTTPStatus.OK else None
        except (aiohttp.ClientError, TimeoutError, ConnectionError, ReplyLost):
            return None

    async def close(self) -> None:
        """Close the connections; answers that have not arrived are lost. Idempotent."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    def _get_session(self) -> aiohttp.ClientSession:
        """Return the HTTP session; the first call creates it and installs redaction of aiohttp's logs."""
        if self._session is None:
            redact_aiohttp_logs()
            self._session = aiohttp.ClientSession(
                # One connection per request: a reused one could close mid-request and leave the outcome unknown.
                connector=aiohttp.TCPConnector(force_close=True, ssl=self._tls or True),
                timeout=self._timeout,
                cookie_jar=aiohttp.DummyCookieJar(),
            )
        return self._session

    def _headers_for(self, request: RelayRequest) -> dict[str, str]:
        """Return the relay headers: this voter's token, and the caller's credential, path and idempotency key."""
        headers = {
            "Authorization": f"Bearer {self.token.decode('ascii')}",
            CALLER_HEADER: request.caller.decode("ascii"),
            PATH_HEADER: request.path,
            "Content-Type": request.content_type,
        }
        if request.idempotency_key is not None:
            headers[IDEMPOTENCY_HEADER] = request.idempotency_key
        return headers


def make_relay_handler(relay: Callable[[RelayRequest], Awaitable[Reply]]) -> Callable[[Request], Awaitable[Reply]]:
    """Return the handler that unwraps a forwarded request, passes it to `relay` and marks the response as relayed.

    Args:
        relay: checks the caller's bearer and answers the request on this voter; never relays it again.
    """

    async def handle(request: Request) -> Reply:
        """Serve a request that another voter relayed, and mark the reply as relayed, even an error reply.

        A missing or invalid target path raises a 400 `Problem`, which is not marked.
        """
        path = request.headers.get(PATH_HEADER.lower(), "")
        if not path.startswith("/") or not path.isascii():
            raise Problem(400, "Bad Request", f"{PATH_HEADER} must be a path, such as /v1/runs.", "not_done")
        try:
            reply = await relay(
                RelayRequest(
                    method=request.method,
                    path=path,
                    caller=request.headers.get(CALLER_HEADER.lower(), "").encode("utf-8", "surrogateescape"),
                    body=request.body,
                    idempotency_key=request.headers.get(IDEMPOTENCY_HEADER.lower()),
                    content_type=request.content_type,
                )
            )
        except Problem as problem:
            reply = Reply(problem.status, problem.body(), CONTENT_TYPE, problem.headers)
        return Reply(reply.status, reply.body, reply.content_type, {**reply.headers, RELAYED_HEADER: "1"})

    return handle


async def _read_bounded_body(response: aiohttp.ClientResponse, voter: str) -> bytes:
    """Read the response body; raise `ReplyLost` if it exceeds `MAX_REPLY_BYTES`."""
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > MAX_REPLY_BYTES:
            raise ReplyLost(f"the response from {voter} is longer than {MAX_REPLY_BYTES} bytes")
    return bytes(body)


def _listener_error(voter: str, status: int) -> Unreachable | ReplyLost:
    """Return `Unreachable` if the peer listener's status proves that nothing was done, otherwise `ReplyLost`."""
    if status in _BUSY:
        return Unreachable(f"the cluster listener of {voter} is overloaded (HTTP {status})")
    if status in _REFUSED_BY_LISTENER:
        return Unreachable(
            f"{voter} rejected the forwarded request (HTTP {status}); check that both use the same cluster credential"
        )
    return ReplyLost(f"{voter} failed while handling the request (HTTP {status})")
