"""Serves the `/v1` API to other hosts by forwarding each request to a voter with the caller's own token.

The proxy has no credential and ignores console sessions. It forwards only routes that `authorization.MANAGEMENT` marks
as `remote`, to each voter at most once. Waiting and retrying are left to the caller.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from secrets import SystemRandom
from typing import Final

from aiohttp import web
from yarl import URL

from fencepost.client.aio import AsyncClient, run_steps
from fencepost.client.messages import NEXT_PAGE_HEADER, RELAYED_HEADER, STALE_HEADER, Request, Response, Steps
from fencepost.client.retry_engine import Limits, RetryEngine, Tries
from fencepost.cluster.http.listener import normalize_headers, read_body
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem, malformed_request, unauthorized
from fencepost.cluster.http.routing import RouteTable
from fencepost.cluster.http.waiters import WaiterQuota, preferred_wait_s
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.runner.authorization import MANAGEMENT

READ_TIMEOUT_S: Final = 15.0
"""Shorter than a client's timeout, so that a read can still fail over from a hung voter."""
MAX_CONNECTIONS: Final = 512
"""Far below a voter's limit, so that remote callers cannot lock out local ones."""

_ROUTES: Final = RouteTable((method, path, access) for (method, path), access in MANAGEMENT.items())
_REQUEST_HEADERS: Final = ("authorization", "content-type", "idempotency-key")
_RESPONSE_HEADERS: Final = (
    "content-type",
    "retry-after",
    "www-authenticate",
    STALE_HEADER,
    NEXT_PAGE_HEADER,
    RELAYED_HEADER,
)


@dataclass(frozen=True, slots=True)
class ApiProxy:
    """Forwards API requests to the first voter that can answer them."""

    voters: AsyncClient
    waiters: WaiterQuota

    async def handle(self, request: web.Request) -> web.Response:
        """Forward an allowed API request to the voters and return the response, with selected headers.

        Failures become error responses that state whether the request may have taken effect.
        """
        method = "GET" if request.method == "HEAD" else request.method
        try:
            headers = _forwarded_headers(normalize_headers(request))
            _require_remote_route(method, request.rel_url)
            body = await read_body(request, MAX_BODY_BYTES)
            forwarded = Request("", method, request.rel_url.raw_path_qs, headers, body)
            response = await self._forward_held(forwarded, preferred_wait_s(request.headers.get("Prefer", "")))
        except Problem as problem:
            return _error_response(problem)
        kept = {name: response.headers[name] for name in _RESPONSE_HEADERS if name in response.headers}
        return web.Response(status=response.status, headers=kept, body=response.body)

    async def _forward_held(self, request: Request, wait_s: float) -> Response:
        """Forward a request with its preference to wait, unless waiters already have their share of the connections."""
        caller = request.headers["Authorization"]
        if not (wait_s and self.waiters.has_room(caller)):
            return await self._forward(request)
        with self.waiters.admitted(caller):
            return await self._forward(replace(request, wait_s=wait_s))

    async def _forward(self, request: Request) -> Response:
        """Return the most useful response of one round over the voters; raise a 503 `Problem` if none is true."""
        tries = Tries(
            request=request,
            parse=lambda response: response,
            is_change=request.method != "GET",
            exchange=_send_unchanged,
        )
        engine = RetryEngine(self.voters.selector, SystemRandom().uniform)
        limits = Limits(total_s=0.0, try_s=READ_TIMEOUT_S, is_interactive=True)
        steps = engine.run(tries, limits)
        if (success := await run_steps(steps, self.voters.send)) is not None:
            return success
        response = tries.cause.response
        if tries.is_unknown and not (response is not None and response.is_uncertain):
            detail = "The voter's response was lost; repeat the request with the same Idempotency-Key."
            raise Problem(503, "Outcome Unknown", detail, "unknown", retry_after_s=1)
        if response is None:
            detail = "The console cannot reach any voter; retry, or use another address."
            raise Problem(503, "Service Unavailable", detail, "not_done", retry_after_s=1, fields={"no_voter": True})
        return response


def _send_unchanged(request: Request) -> Steps[Response | None]:
    """Leave the check of the voter's version to the caller, whose `min_version` is forwarded."""
    return (yield request)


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
    selected = {name.title(): headers[name] for name in _REQUEST_HEADERS if name in headers}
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


def _error_response(problem: Problem) -> web.Response:
    """Convert a `Problem` to an HTTP response with its status, headers and JSON body."""
    return web.Response(status=problem.status, body=problem.body(), headers=problem.headers, content_type=CONTENT_TYPE)
