"""Forwards requests to the owner, with both the caller's bearer token and the cluster's."""

import ssl
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final, NamedTuple, Protocol
from urllib.parse import quote, unquote, urlsplit

import aiohttp

from fencepost.cluster.http.aiohttp_server import redact_aiohttp_logs
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem
from fencepost.tls.faults import describe_tls_error
from fencepost.tls.system_trust import system_context

PATH: Final = "/cluster/relay"
WORKER_PATH: Final = "/cluster/admission"
REFUSALS_PATH: Final = "/cluster/refusals"
STATUS_PATH: Final = "/cluster/status"
MAX_REPLY_BYTES: Final = 8 << 20
MAX_WORKER_REPLY_BYTES: Final = 136 << 20  # as much as a worker accepts
INSTANCE_HEADER: Final = "Fencepost-Caller-Instance"
CERTIFICATE_HEADER: Final = "Fencepost-Caller-Certificate"
CALLER_HEADER: Final = "Fencepost-Caller"
PATH_HEADER: Final = "Fencepost-Path"
RELAYED_HEADER: Final = "Fencepost-Relayed"
IDEMPOTENCY_HEADER: Final = "Idempotency-Key"
PREFER_HEADER: Final = "Prefer"
_KEPT_HEADERS: Final = ("Allow", "Fencepost-Next", "Fencepost-Stale", "Retry-After", "WWW-Authenticate")
_BUSY: Final = frozenset({429, 503})  # sent by the listener before any handler runs
_REFUSED_BY_LISTENER: Final = frozenset({401, 403, 404, 405, 413, 431})  # likewise


class Unreachable(Exception):
    """The other voter did not handle the request: it was not reached, or its listener refused the request."""


class ReplyLost(Exception):
    """The other voter may have handled the request; its answer did not arrive."""


class WorkerIdentity(NamedTuple):
    """What a follower knows about a worker, besides its token.

    Attributes:
        instance: its name among the workers that share the token; may be empty.
        certificate: the name in its verified client certificate; empty if the follower requires none.
    """

    instance: str
    certificate: str


@dataclass(frozen=True, slots=True)
class RelayRequest:
    """A request to forward to another voter. The token and body are excluded from its repr.

    Attributes:
        path: the path and query as the caller sent them.
        caller: the caller's raw Authorization header, which the receiver verifies again.
        worker: set for a request to the admission API.
        wait_s: how long the receiver may hold it.
    """

    method: str
    path: str
    caller: bytes = field(repr=False)
    body: bytes = field(default=b"", repr=False)
    idempotency_key: str | None = None
    content_type: str = "application/json"
    worker: WorkerIdentity | None = None
    wait_s: float = 0.0


class Relay(Protocol):
    """Sends requests to other voters' cluster listeners."""

    async def relay(self, voter: str, request: RelayRequest, /) -> Reply:
        """Forward a request with the caller's bearer token.

        Raises:
            Unreachable: it was definitely not handled.
            ReplyLost: it may have been handled.
        """
        ...

    async def fetch(self, voter: str, path: str, /) -> bytes | None:
        """GET a path of a voter's cluster listener; return the body, or None after any failure."""
        ...


class RelayClient:
    """Implements `Relay` over HTTP."""

    def __init__(
        self,
        *,
        urls: Mapping[str, str],
        token: bytes,
        connect_s: float = 2.0,
        reply_s: float = 10.0,
        tls: ssl.SSLContext | None = None,
        linked_host: Callable[[str], str | None] = lambda _: None,
    ) -> None:
        """Configure the client; connections are opened on demand.

        Args:
            urls: base URL of each voter's cluster listener, looked up for each request.
            token: the cluster bearer token. Assign the attribute to rotate it.
            connect_s: connection timeout.
            reply_s: timeout for the whole request.
            tls: the context for https URLs. A voter's certificate must match its name.
            linked_host: returns the IP address at the other end of a voter's Raft link, if it has one.
        """
        self._urls = urls
        self.token = token
        self._timeout = aiohttp.ClientTimeout(total=reply_s, connect=connect_s)
        self._tls = tls
        self._linked_host = linked_host
        self._working_urls: dict[str, str] = {}
        self._sessions: dict[bool, aiohttp.ClientSession] = {}

    async def relay(self, voter: str, request: RelayRequest) -> Reply:
        """Send one request to one voter and return its answer, of any status.

        Blocks for at most `reply_s`; cancelling it leaves the outcome unknown. Idempotent only with the same idempotency
        key. A POST is sent once; a GET, which changes nothing, may be sent again when its connection breaks.

        Raises:
            Unreachable: the voter did not handle the request.
            ReplyLost: the voter may have handled the request.
        """
        path = PATH if request.worker is None else WORKER_PATH
        max_bytes = MAX_REPLY_BYTES if request.worker is None else MAX_WORKER_REPLY_BYTES
        try:
            async with await self._send(voter, request.method, path, request.body, _headers_for(request)) as response:
                body = await _read_bounded_body(response, voter, max_bytes)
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
            async with await self._send(voter, method, path, body, {}) as response:
                if response.status != HTTPStatus.OK:
                    return None
                return await _read_bounded_body(response, voter, MAX_REPLY_BYTES)
        except aiohttp.ClientError, TimeoutError, ConnectionError, ReplyLost, Unreachable:
            return None

    async def _send(
        self, voter: str, method: str, path: str, body: bytes | None, headers: Mapping[str, str]
    ) -> aiohttp.ClientResponse:
        """Send a request to the first of a voter's URLs that accepts a connection; raise `Unreachable` if none does."""
        if voter not in self._urls:
            raise Unreachable(f"no address is configured for {voter}")
        # A reused connection can close mid-request. That must not leave the outcome of an operator's change unknown.
        session = self._get_session(keep_alive=path in {WORKER_PATH, STATUS_PATH} or PREFER_HEADER in headers)
        failures = []
        for url in self._urls_of(voter):
            try:
                response = await session.request(
                    method,
                    url + path,
                    data=body,
                    headers={**headers, "Authorization": f"Bearer {self.token.decode('ascii')}"},
                    allow_redirects=False,
                    server_hostname=None if self._tls is None else voter,
                )
            except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
                failures.append(describe_tls_error(error) or type(error).__name__)
                continue
            if response.status == HTTPStatus.OK and RELAYED_HEADER in response.headers:  # only an owner answers so
                self._working_urls[voter] = url
            return response
        raise Unreachable(f"cannot connect to {voter} ({failures[0]})")

    def _urls_of(self, voter: str) -> list[str]:
        """Return a voter's URL, and the same with the IP address of its link; first the one that worked last.

        Links outlive a DNS record, so a voter can lead although its name no longer resolves.
        """
        url = self._urls[voter].rstrip("/")
        host = self._linked_host(voter)
        by_address = url if host is None else _with_host(url, host)
        if by_address == url:
            return [url]
        return [by_address, url] if self._working_urls.get(voter) == by_address else [url, by_address]

    async def close(self) -> None:
        """Close the connections; answers that have not arrived are lost. Idempotent."""
        while self._sessions:
            _, session = self._sessions.popitem()
            await session.close()

    def _get_session(self, *, keep_alive: bool) -> aiohttp.ClientSession:
        """Return an HTTP session; the first call creates it and installs redaction of aiohttp's logs."""
        if keep_alive not in self._sessions:
            redact_aiohttp_logs()
            if keep_alive:  # callers limit these connections, which held polls and reads occupy
                connector = aiohttp.TCPConnector(limit=0, ssl=self._tls or system_context())
            else:
                connector = aiohttp.TCPConnector(force_close=True, ssl=self._tls or system_context())
            self._sessions[keep_alive] = aiohttp.ClientSession(
                connector=connector, timeout=self._timeout, cookie_jar=aiohttp.DummyCookieJar()
            )
        return self._sessions[keep_alive]


def _with_host(url: str, ip_address: str) -> str:
    parts = urlsplit(url)
    host = f"[{ip_address}]" if ":" in ip_address else ip_address
    port = "" if parts.port is None else f":{parts.port}"
    return parts._replace(netloc=host + port).geturl()


def _headers_for(request: RelayRequest) -> dict[str, str]:
    """Return the headers that carry the caller's identity, path and idempotency key."""
    headers = {
        CALLER_HEADER: request.caller.decode("ascii"),
        PATH_HEADER: request.path,
        "Content-Type": request.content_type,
    }
    if request.idempotency_key is not None:
        headers[IDEMPOTENCY_HEADER] = request.idempotency_key
    if request.wait_s:
        headers[PREFER_HEADER] = f"wait={request.wait_s:.3f}"
    if request.worker is not None:
        headers[INSTANCE_HEADER] = request.worker.instance
        headers[CERTIFICATE_HEADER] = quote(request.worker.certificate)
    return headers


def _worker_identity(headers: Mapping[str, str]) -> WorkerIdentity:
    return WorkerIdentity(
        instance=headers.get(INSTANCE_HEADER.lower(), ""),
        certificate=unquote(headers.get(CERTIFICATE_HEADER.lower(), "")),
    )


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
                    worker=_worker_identity(request.headers) if request.path == WORKER_PATH else None,
                    wait_s=request.wait_s,
                )
            )
        except Problem as problem:
            reply = Reply(problem.status, problem.body(), CONTENT_TYPE, problem.headers)
        return Reply(reply.status, reply.body, reply.content_type, {**reply.headers, RELAYED_HEADER: "1"})

    return handle


async def _read_bounded_body(response: aiohttp.ClientResponse, voter: str, max_bytes: int) -> bytes:
    """Read the response body; raise `ReplyLost` if it exceeds `max_bytes`."""
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > max_bytes:
            raise ReplyLost(f"the response from {voter} is longer than {max_bytes} bytes")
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
