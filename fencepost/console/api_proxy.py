"""Serves the `/v1` API to other hosts by forwarding each request to a voter with the caller's own token.

The proxy has no credential and ignores console sessions. It forwards only routes that `authorization.MANAGEMENT` marks
as `remote`, and never resends a change that a voter may have applied.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

import aiohttp
from aiohttp import web
from yarl import URL

from fencepost.client.failover import NEXT_PAGE_HEADER, STALE_HEADER, Response, ResponseLost, is_uncertain
from fencepost.cluster.http.listener import normalize_headers, read_body
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem, malformed_request, unauthorized
from fencepost.cluster.http.routing import RouteTable
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.runner.authorization import MANAGEMENT

CONNECT_TIMEOUT_S: Final = 3.0
READ_TIMEOUT_S: Final = 15.0
"""Shorter than a client's timeout, so that a read can still fail over from a hung voter."""
MAX_CONNECTIONS: Final = 512
"""Far below a voter's limit, so that remote callers cannot lock out local ones."""

_ROUTES: Final = RouteTable((method, path, access) for (method, path), access in MANAGEMENT.items())
_REQUEST_HEADERS: Final = ("authorization", "content-type", "idempotency-key")
_RESPONSE_HEADERS: Final = ("content-type", "retry-after", "www-authenticate", STALE_HEADER, NEXT_PAGE_HEADER)


@dataclass(frozen=True, slots=True)
class ApiProxy:
    """Forwards API requests to the first voter that can answer them.

    Attributes:
        http: must open a connection per request, so that a failure to connect proves that nothing was sent.
        unresponsive: voters that left their last request unanswered; they are tried last.
    """

    urls: Sequence[str]
    http: aiohttp.ClientSession
    unresponsive: set[str] = field(default_factory=set)

    async def handle(self, request: web.Request) -> web.Response:
        """Forward an allowed API request to the voters and return the response, with selected headers.

        Failures become error responses that state whether the request may have taken effect.
        """
        method = "GET" if request.method == "HEAD" else request.method
        try:
            headers = _forwarded_headers(normalize_headers(request))
            _require_remote_route(method, request.rel_url)
            body = await read_body(request, MAX_BODY_BYTES)
            response = await self._forward(method, request.rel_url.raw_path_qs, headers, body)
        except Problem as problem:
            return _error_response(problem)
        return web.Response(status=response.status, headers=response.headers, body=response.body)

    async def _forward(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Try each voter at most once, updating `unresponsive`; raise a 503 `Problem` if no response is usable.

        After a lost response, only a GET moves on to the next voter; any other request has an unknown outcome.
        """
        declined: Response | None = None
        for url in sorted(self.urls, key=self.unresponsive.__contains__):
            try:
                response = await self._exchange(method, url + target, headers, body)
            except ResponseLost as lost:
                self.unresponsive.add(url)
                if method == "GET":
                    continue
                detail = "The voter's response was lost; repeat the request with the same Idempotency-Key."
                raise Problem(503, "Outcome Unknown", detail, "unknown", retry_after_s=1) from lost
            if response is None:
                continue
            self.unresponsive.discard(url)
            if response.is_from_intermediary and (method == "GET" or not is_uncertain(response)):
                declined = declined or response
                continue
            if not _another_voter_may_accept(response):
                return response
            if declined is None or _usefulness(response) >= _usefulness(declined):
                declined = response
        if declined is None:
            detail = "The console cannot reach any voter; retry, or use another address."
            raise Problem(503, "Service Unavailable", detail, "not_done", retry_after_s=1)
        return declined

    async def _exchange(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> Response | None:
        """Send one request. Return None if nothing was sent; raise `ResponseLost` after any later failure."""
        exact = URL(url, encoded=True)  # normalization could turn the checked path into another route
        try:
            async with self.http.request(
                method, exact, headers=headers, data=body or None, allow_redirects=False
            ) as response:
                kept = {name: response.headers[name] for name in _RESPONSE_HEADERS if name in response.headers}
                return Response(response.status, kept, await response.read())
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
            return None
        except (aiohttp.ClientError, OSError) as error:
            raise ResponseLost(type(error).__name__) from error


@asynccontextmanager
async def api_proxy(urls: Sequence[str]) -> AsyncIterator[ApiProxy]:
    """Yield a proxy to the management listeners at `urls`, and close its HTTP session afterwards."""
    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(force_close=True, limit=MAX_CONNECTIONS),
        timeout=aiohttp.ClientTimeout(total=2 * READ_TIMEOUT_S, connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S),
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=("Content-Type",),
    ) as http:
        yield ApiProxy(urls, http)


async def api_disabled(_: web.Request) -> web.Response:
    """Reject an API request to a console that does not serve the API."""
    detail = "This console does not serve the API; set api = true in its console.toml and restart it."
    return _error_response(Problem(403, "Forbidden", detail, "not_done", code="api_disabled"))


def _forwarded_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Select the headers for the voter; raise `Problem` for a missing token, a browser request or invalid bytes."""
    if "authorization" not in headers:
        raise unauthorized()
    if "origin" in headers:
        raise Problem(403, "Forbidden", "The API does not accept requests from web pages.", "not_done")
    selected = {name: headers[name] for name in _REQUEST_HEADERS if name in headers}
    if not all(value.isascii() and value.isprintable() for value in selected.values()):
        raise malformed_request()
    return selected


def _require_remote_route(method: str, target: URL) -> None:
    """Raise `Problem` unless the target unambiguously names a route that may be forwarded."""
    access, params = _ROUTES.find(method, target.raw_path)
    if not access.remote:
        detail = "This route is not available remotely; run the command on a voter's host."
        raise Problem(403, "Forbidden", detail, "not_done", code="local_only")
    # A reverse proxy in front of a voter might decode these and resolve them to another route.
    has_dot_segments = any({".", ".."} & set(value.split("/")) for value in params.values())
    if has_dot_segments or not target.raw_path_qs.isascii():
        raise malformed_request()


def _another_voter_may_accept(response: Response) -> bool:
    """Return whether the voter gave a stale answer, or did nothing because it lags or cannot reach the owner."""
    is_local_fault = response.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.SERVICE_UNAVAILABLE}
    return response.stale_index is not None or (is_local_fault and response.problem.certainty == "not_done")


def _usefulness(response: Response) -> tuple[int, bool]:
    """Rank fallback responses: the most recent stale one first, and a 401, which a lagging voter may send, last."""
    return -1 if response.stale_index is None else response.stale_index, response.status != HTTPStatus.UNAUTHORIZED


def _error_response(problem: Problem) -> web.Response:
    """Convert a `Problem` to an HTTP response with its status, headers and JSON body."""
    return web.Response(status=problem.status, body=problem.body(), headers=problem.headers, content_type=CONTENT_TYPE)
