"""The HTTP listener used for the cluster, admission and management APIs.

Checks run in this order before the handler: token (401), Host and Origin (421, 403), path and method (404, 405),
authorization (403), body (413, 408), load (429, 503).
"""

import asyncio
import errno
import socket as sockets
import ssl
import traceback
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import BinaryIO, ClassVar, Final, NoReturn

from aiohttp import web

from fencepost.cluster.errors import FailStop, NotApplied, Unfit
from fencepost.cluster.http.accepting import accept_connections, stop_accepting
from fencepost.cluster.http.access import Access
from fencepost.cluster.http.aiohttp_server import FileResponse, GuardedConnection, GuardedServer
from fencepost.cluster.http.allowed_hosts import check_host_and_origin
from fencepost.cluster.http.auth import ANYONE, Authenticator, Principal
from fencepost.cluster.http.client_certificates import require_certificate
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS, Limits, RequestLimiter
from fencepost.cluster.http.pacing import Pacer
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem, not_applied_problem, unauthorized
from fencepost.cluster.http.refusals import Refusal
from fencepost.cluster.http.routing import RouteTable
from fencepost.cluster.http.waiters import CONNECTIONS_PER_WAITER, WaiterQuota, preferred_wait_s
from fencepost.log import get_logger

BODY_TIMEOUT_S: Final = 15.0

PACED_STEPS_PER_ITERATION: Final = 32
"""Requests to paced routes that start or get their response per loop iteration, at about 0.2 ms of CPU time each."""

CLOSE_GRACE_S: Final = 0.5

_log = get_logger("cluster.listener")


async def read_body(request: web.BaseRequest, max_bytes: int) -> bytes:
    """Read a size-limited request body.

    Raises:
        Problem: 413 if it is too long, 408 on timeout, 400 if it is truncated.
    """
    if (request.content_length or 0) > max_bytes:
        raise _too_large(max_bytes)
    body = bytearray()
    # Most bodies arrive with their headers, and need no timer.
    deadline = nullcontext() if request.content.is_eof() else asyncio.timeout(BODY_TIMEOUT_S)
    try:
        async with deadline:
            while chunk := await request.content.readany():
                body += chunk
                if len(body) > max_bytes:
                    raise _too_large(max_bytes)
    except TimeoutError:
        raise Problem(
            408, "Request Timeout", f"The body did not arrive within {BODY_TIMEOUT_S:g} s.", "not_done"
        ) from None
    except web.RequestPayloadError, ConnectionError:
        raise Problem(400, "Bad Request", "The body is truncated or incorrectly framed.", "not_done") from None
    return bytes(body)


def _too_large(max_bytes: int) -> Problem:
    return Problem(413, "Content Too Large", f"The body is longer than {max_bytes} bytes.", "not_done")


def parse_query(request: web.BaseRequest) -> Mapping[str, str]:
    """Return the query parameters, decoded.

    Raises:
        Problem: 400 for a parameter that is given twice, since two readers could take different values.
    """
    query: dict[str, str] = {}
    for name, value in request.query.items():
        if name in query:
            raise Problem(400, "Bad Request", f"The query parameter {name!r} is given twice.", "not_done")
        query[name] = value
    return query


def normalize_headers(request: web.BaseRequest) -> Mapping[str, str]:
    """Return the headers by lower-case name; repeated ones are joined by a comma, as RFC 9110 has it."""
    headers: dict[str, str] = {}
    for name, value in request.headers.items():
        lower = name.lower()
        headers[lower] = f"{headers[lower]}, {value}" if lower in headers else value
    return headers


@dataclass(frozen=True, slots=True)
class Request:
    """One request of a known principal; headers and body stay out of its repr, since they may hold secrets.

    Attributes:
        path: decoded path.
        params: path parameters by name, decoded.
        query: query parameters, each at most once.
        headers: by lower-case name; repeated ones joined by a comma.
        content_type: media type in lower case without its parameters, "" if none was given.
        target: path and query exactly as sent, for a relay.
        address: the IP address that sent it; None if it was relayed or made in process.
        lacks_certificate: the listener requires a client certificate, and left that to a route with `checks_holder`.
        wait_s: how long the handler may hold the request.
    """

    method: str
    path: str
    params: Mapping[str, str]
    query: Mapping[str, str]
    headers: Mapping[str, str] = field(repr=False)
    body: bytes = field(repr=False)
    content_type: str
    principal: Principal
    target: str = ""
    address: str | None = None
    lacks_certificate: bool = False
    wait_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Reply:
    """A handler's response.

    Attributes:
        file: streamed instead of `body`, then closed.
    """

    status: int = 200
    body: bytes = b""
    content_type: str = "application/json"
    headers: Mapping[str, str] = field(default_factory=dict)
    file: BinaryIO | None = None


@dataclass(frozen=True, slots=True)
class Route:
    """A method (or `routing.ANY_METHOD`) and a path such as `/v1/runs/{id}`.

    Attributes:
        checks_holder: the handler also gets requests without a client certificate, and must demand another proof.
        is_paced: a whole fleet may send it, or be answered, at once, so both are spread over loop iterations.
        may_wait: it honours `Prefer: wait`. A held request counts toward the quota in `waiters`, and no other limit.
    """

    method: str
    path: str
    handler: Callable[[Request], Awaitable[Reply]]
    checks_holder: bool = False
    is_paced: bool = False
    may_wait: bool = False


@dataclass(frozen=True, slots=True)
class SocketRoute:
    """A path that becomes a WebSocket.

    Attributes:
        handler: owns the socket until it returns; then the listener closes it.
        max_message_bytes: a longer message ends the socket with code 1009.
        heartbeat_s: silence after which the listener pings the peer; half as long after that it closes the socket.
    """

    method: ClassVar[str] = "GET"
    path: str
    handler: Callable[[web.WebSocketResponse, Principal], Awaitable[None]]
    max_message_bytes: int = 4 << 20
    heartbeat_s: float = 2.0


@contextmanager
def bind_socket(name: str, host: str, port: int) -> Iterator[sockets.socket]:
    """Bind and reserve an address for the listener `name`. Port 0 selects a free port.

    Raises:
        Unfit: the address cannot be bound.
    """
    try:
        family, _, _, _, address = sockets.getaddrinfo(host, port, type=sockets.SOCK_STREAM)[0]
        # Listening at once: two sockets may be bound to one port as long as neither listens.
        socket = sockets.create_server(address, family=family)
    except OSError as error:
        raise Unfit(_bind_error_text(name, host, port, error)) from None
    with socket:
        yield socket


class Listener:
    """One listening address, its credentials and its routes."""

    def __init__(
        self,
        *,
        name: str,
        socket: sockets.socket,
        bearers: Authenticator,
        routes: Sequence[Route | SocketRoute],
        access: Mapping[tuple[str, str], Access],
        max_body_bytes: int,
        max_header_bytes: int = 8190,
        limits: Limits = DEFAULT_LIMITS,
        pool: ConnectionPool | None = None,
        names: Collection[str] | None = None,
        refused: Callable[[Refusal], None] = lambda _: None,
        limited: Callable[[str, str], None] = lambda *_: None,
        turned_away: Callable[[], None] = lambda: None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """Configure the listener; `start` begins serving.

        Args:
            name: used in logs and errors.
            socket: from `bind_socket`; closed by `close`.
            access: the permissions of each route, by method and path.
            max_body_bytes: a longer body gets 413.
            max_header_bytes: a longer request line or header gets 431.
            pool, turned_away: as for `GuardedServer`.
            names: allowed host names; see `allowed_hosts.check_host_and_origin`.
            refused: called for each 401 or 403 response.
            limited: called with the credential and the reason for each request beyond `limits`.
            tls: None for plain HTTP. If it verifies client certificates, voters and workers must present one.
        """
        self._name = name
        self._allowed_hosts = names
        self._on_refusal = refused
        self._tls = tls
        self._socket = socket
        self._authenticator = bearers
        self._max_body_bytes = max_body_bytes
        self._max_header_bytes = max_header_bytes
        self._limits, self._pool, self._turned_away = limits, pool, turned_away
        self._limiter = RequestLimiter(limits, limited)
        connections = limits.connections if pool is None else min(limits.connections, pool.per_listener)
        self._waiters = WaiterQuota(connections // CONNECTIONS_PER_WAITER)
        self._pacer = Pacer(PACED_STEPS_PER_ITERATION)
        self._checking_holder = {
            (each.method, each.path) for each in routes if isinstance(each, Route) and each.checks_holder
        }
        assert access.keys() == {(each.method, each.path) for each in routes}, f"{name}: routes and access rules differ"
        self._table = RouteTable((each.method, each.path, (access[each.method, each.path], each)) for each in routes)
        self._public_routes = {
            (each.method, each.path): each
            for each in routes
            if isinstance(each, Route) and access[each.method, each.path].anyone
        }
        self._http: GuardedServer | None = None
        self._server: asyncio.Server | None = None
        self._fatal_error: FailStop | None = None
        self._stopped = asyncio.Event()

    async def start(self) -> int:
        """Start serving, including connections queued since `bind_socket`, and return the port."""
        http = GuardedServer(
            self._handle_request,
            has_valid_token=lambda authorization: self._authenticator.authenticate(authorization) is not None,
            fail_stop=self._record_fatal_error,
            max_header_bytes=self._max_header_bytes,
            max_connections=self._limits.connections,
            max_slow_per_caller=self._limits.requests_per_caller,
            pool=self._pool,
            turned_away=self._turned_away,
        )
        self._http, self._server = http, await accept_connections(http, self._socket, self._tls)
        port: int = self._socket.getsockname()[1]
        return port

    async def watch(self) -> NoReturn:
        """Wait until a handler raises `FailStop`, and re-raise it here so that the process exits."""
        await self._stopped.wait()
        assert self._fatal_error is not None
        raise self._fatal_error

    async def close(self) -> None:
        """Stop accepting connections, and close the open ones; active requests get a grace period. Idempotent.

        Blocks for at most about twice `CLOSE_GRACE_S`, and then cancels the handlers that are still at work.
        """
        server, http = self._server, self._http
        self._server = self._http = None
        if server is None or http is None:
            return
        await stop_accepting(server)
        http.pre_shutdown()
        await http.shutdown(CLOSE_GRACE_S)

    def _record_fatal_error(self, stop: FailStop) -> None:
        """Pass the first fatal error to `watch`."""
        self._fatal_error = self._fatal_error or stop
        self._stopped.set()

    async def _handle_request(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle a request and convert exceptions to problem responses.

        Unexpected ones are logged and become 500. Raises `ConnectionAbortedError` if output was already sent.
        """
        try:
            return await self._serve(request)
        except Problem as problem:
            answer = problem
        except NotApplied as fault:
            answer = not_applied_problem(fault)
        except Exception as error:  # noqa: BLE001 - the one middleware: a fault in a handler must not end the listener
            _log.error(
                "handler failed", listener=self._name, error=type(error).__name__, where=_traceback_locations(error)
            )
            answer = Problem(500, "Internal Server Error", "Internal error; see this voter's log.", "unknown")
        if request.writer.output_size > 0:
            raise ConnectionAbortedError("cannot send a response after a WebSocket upgrade")
        return _problem_response(answer)

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Authenticate and dispatch a request, and report any 401 or 403 for auditing.

        Public routes skip authentication.
        """
        public_route = self._public_routes.get((_routed_method(request), request.rel_url.raw_path))
        if public_route is not None:  # skip the body, so that a slow anonymous sender cannot hold a slot
            return _to_response(await public_route.handler(_to_request(request, {}, ANYONE, b"")))
        principal = await self._authenticate(request)
        try:
            return await self._serve_authenticated(request, principal)
        except Problem as problem:
            if problem.status == HTTPStatus.FORBIDDEN:
                self._on_refusal(Refusal(principal.account, request.remote, self._route_label(request)))
            raise

    async def _authenticate(self, request: web.BaseRequest) -> Principal:
        """Return the caller, or report an unknown token for auditing and raise a `Problem`."""
        authorization = [value for name, value in request.raw_headers if name.lower() == b"authorization"]
        principal = None
        try:
            principal = await self._authenticator.authenticate_with_refresh(authorization)
        finally:
            if principal is None:
                self._on_refusal(Refusal(None, request.remote, self._name))
        if principal is None:
            raise unauthorized()
        return principal

    def _route_label(self, request: web.BaseRequest) -> str:
        """Return the matched route pattern or the listener's name, never caller-supplied text."""
        try:
            (_, route), _ = self._table.find(_routed_method(request), request.rel_url.raw_path)
        except Problem:
            return self._name
        return f"{route.method} {route.path}"

    async def _serve_authenticated(self, request: web.BaseRequest, principal: Principal) -> web.StreamResponse:
        """Check host, origin, certificate and role, then serve a WebSocket or run the handler under the limiter.

        The body is read in full, up to its size limit, before the request counts toward the limiter.
        """
        check_host_and_origin(_header_values(request, b"host"), _header_values(request, b"origin"), self._allowed_hosts)
        lacks_certificate = False
        if self._tls is not None and self._tls.verify_mode is not ssl.CERT_NONE:
            presented = request.get_extra_info("peercert")
            lacks_certificate = not presented and (request.method, request.rel_url.raw_path) in self._checking_holder
            if not lacks_certificate:
                require_certificate(presented, principal)
        (access, route), params = self._table.find(_routed_method(request), request.rel_url.raw_path)
        access.authorize(principal)
        connection = request.protocol
        assert isinstance(connection, GuardedConnection)
        with connection.reading_body(principal.account):
            body = b"" if isinstance(route, SocketRoute) else await read_body(request, self._max_body_bytes)
        if isinstance(route, SocketRoute):
            return await _serve_socket(request, route, principal)
        converted = _to_request(request, params, principal, body, lacks_certificate=lacks_certificate)
        wait_s = preferred_wait_s(converted.headers.get("prefer", "")) if route.may_wait else 0.0
        if wait_s and self._waiters.has_room(principal.account):
            with self._waiters.admitted(principal.account):
                return _to_response(await self._run_handler(route, replace(converted, wait_s=wait_s)))
        with self._limiter.admitted(principal.account):
            return _to_response(await self._run_handler(route, converted))

    async def _run_handler(self, route: Route, request: Request) -> Reply:
        if not route.is_paced:
            return await route.handler(request)
        await self._pacer.wait()
        reply = await route.handler(request)
        await self._pacer.wait()
        return reply


def _routed_method(request: web.BaseRequest) -> str:
    """Return the method to route and authorize by. HEAD is handled as GET, and aiohttp omits the body."""
    return "GET" if request.method == "HEAD" else request.method


def _to_request(
    request: web.BaseRequest,
    params: Mapping[str, str],
    principal: Principal,
    body: bytes,
    *,
    lacks_certificate: bool = False,
) -> Request:
    """Convert an aiohttp request for a route handler; raise a 400 `Problem` for a repeated query parameter."""
    return Request(
        method=_routed_method(request),
        path=request.path,
        params=params,
        query=parse_query(request),
        headers=normalize_headers(request),
        body=body,
        content_type=request.headers.get("Content-Type", "").partition(";")[0].strip().lower(),
        principal=principal,
        target=request.rel_url.raw_path_qs,
        address=request.remote,
        lacks_certificate=lacks_certificate,
    )


def _to_response(reply: Reply) -> web.Response:
    """Convert a reply to an aiohttp response, whose body is the reply's file if it has one."""
    headers = {**reply.headers, "Content-Type": reply.content_type}
    if reply.file is not None:
        return FileResponse(reply.status, reply.file, headers)
    return web.Response(status=reply.status, body=reply.body, headers=headers)


def _header_values(request: web.BaseRequest, wanted: bytes) -> list[str]:
    """Return the value of each header of a name, given in lower case."""
    return [value.decode("latin-1") for name, value in request.raw_headers if name.lower() == wanted]


async def _serve_socket(request: web.BaseRequest, route: SocketRoute, principal: Principal) -> web.StreamResponse:
    """Upgrade to a WebSocket and run the handler to completion; raise a 426 `Problem` for a plain request."""
    socket = web.WebSocketResponse(
        timeout=CLOSE_GRACE_S,
        heartbeat=route.heartbeat_s,
        compress=False,
        max_msg_size=route.max_message_bytes,
    )
    if not socket.can_prepare(request):
        raise Problem(
            426, "Upgrade Required", "This path requires a WebSocket.", "not_done", headers={"Upgrade": "websocket"}
        )
    try:
        await socket.prepare(request)
    except ConnectionError:  # the peer timed out, for example while this voter was starting
        return web.Response(status=400)
    await route.handler(socket, principal)
    return socket


def _traceback_locations(error: Exception) -> list[str]:
    """Return the last eight frames as `FILE:LINE FUNCTION`, without the error's text, which may quote a request."""
    frames = traceback.extract_tb(error.__traceback__)[-8:]
    return [f"{frame.filename}:{frame.lineno} {frame.name}" for frame in frames]


def _problem_response(problem: Problem) -> web.Response:
    """Convert a `Problem` to an `application/problem+json` response with its status and headers."""
    return web.Response(
        status=problem.status, body=problem.body(), headers={**problem.headers, "Content-Type": CONTENT_TYPE}
    )


def _bind_error_text(name: str, host: str, port: int, error: OSError) -> str:
    """Return the message, with cause and fix, for the listener `name` that cannot bind its address."""
    if error.errno == errno.EADDRINUSE:
        return f"{name} listener: {host}:{port} is in use; stop the other process or choose another port under [listen]"
    reason = error.strerror or type(error).__name__
    return f"{name} listener: cannot listen on {host}:{port} ({reason}); correct the address under [listen]"
