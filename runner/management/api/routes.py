"""Entry points of the management API: the listener, relayed requests and standard input."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl, unquote

from fencepost.cluster.api.relay import RelayRequest
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem, unauthorized
from fencepost.cluster.http.refusals import Refusal
from fencepost.cluster.http.routing import RouteTable
from fencepost.models.min_version import MIN_VERSION_PARAMETER
from fencepost.runner.authorization import JOIN, MANAGEMENT
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.management.api import declared
from fencepost.runner.management.api.access import credential_routes, event_routes
from fencepost.runner.management.api.access.permissions import LOCAL
from fencepost.runner.management.api.bulk import bulk_routes
from fencepost.runner.management.api.jobs import job_batch_routes, job_routes, task_routes
from fencepost.runner.management.api.outstanding import decision_routes, resolution_routes, unfinished_routes
from fencepost.runner.management.api.parameters import bad_request
from fencepost.runner.management.api.recovery import cluster_routes, recovery_routes, rewind
from fencepost.runner.management.api.recovery.backup import get_backup
from fencepost.runner.management.api.retired import unless_retired
from fencepost.runner.management.api.router import Endpoint
from fencepost.runner.management.api.runs import run_routes
from fencepost.runner.management.api.schedules import occurrence_routes, schedule_routes
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.api.status import probes
from fencepost.runner.management.api.webhooks import webhook_routes

_RESOURCES: Final = (
    bulk_routes,
    cluster_routes,
    credential_routes,
    decision_routes,
    declared,
    event_routes,
    job_batch_routes,
    job_routes,
    occurrence_routes,
    recovery_routes,
    resolution_routes,
    rewind,
    run_routes,
    schedule_routes,
    task_routes,
    unfinished_routes,
    webhook_routes,
)
ENDPOINTS: Final = tuple(endpoint for resource in _RESOURCES for endpoint in resource.router.endpoints)
MAX_PARAMETERS: Final = 16

OnRefusal = Callable[[Refusal], None]


def management_routes(management: Management) -> list[Route]:
    """Return every route of the management listener."""
    routes = [
        Route("GET", "/v1/owner", partial(probes.get_owner, management)),
        Route("GET", "/v1/status", partial(probes.get_status, management)),
        Route("GET", "/metrics", partial(probes.get_metrics, management)),
        Route("GET", "/healthz", probes.get_healthz),
        Route("GET", "/readyz", partial(probes.get_readyz, management)),
        Route("GET", "/v1/backup", partial(get_backup, management)),
        *(
            Route(each.method, each.path, partial(management.answer, each), may_wait=each.may_wait)
            for each in ENDPOINTS
        ),
    ]
    return [unless_retired(checking_min_version(route), management.node) for route in routes]


def probe_routes(management: Management) -> list[Route]:
    """Return /healthz, /readyz and /metrics for the probes listener. Its unauthenticated responses contain no details."""

    async def readyz(request: Request) -> Reply:
        """Return the readiness status with only a `ready` flag, because this probe is unauthenticated."""
        status = (await probes.get_readyz(management, request)).status
        return Reply(status, b'{"ready":true}' if status == HTTPStatus.OK else b'{"ready":false}')

    return [
        Route("GET", "/healthz", probes.get_healthz),
        Route("GET", "/readyz", readyz),
        Route("GET", "/metrics", partial(probes.get_metrics, management)),
    ]


def join_route(management: Management) -> Route:
    """Return the join route, which the admission listener also serves."""
    return next(each for each in management_routes(management) if each.path == JOIN)


class StdinHandler:
    """Handles requests from this process's standard input.

    Such a caller is on the host, so routes that `MANAGEMENT` opens to stdin need no token. A token, if given, sets the
    principal.
    """

    def __init__(self, management: Management, bearers: Authenticator, refused: OnRefusal = lambda _: None) -> None:
        """Use the management listener's tokens, and report 401 and 403 responses to `refused`."""
        self._bearers, self._refused = bearers, refused
        self._table = RouteTable((each.method, each.path, each) for each in management_routes(management))

    async def answer(self, method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        """Handle a request as the listener would, returning errors as replies and auditing any 401 or 403."""
        bearer = headers.get("authorization")
        principal = None
        try:
            principal = LOCAL if bearer is None else await self._bearers.authenticate_with_refresh([bearer.encode()])
            return await self._answer(principal, method, target, body, headers)
        except Problem as problem:
            _report_refusal(self._refused, problem, principal, "standard input")
            return Reply(problem.status, problem.body(), CONTENT_TYPE, problem.headers)

    async def _answer(
        self, principal: Principal | None, method: str, target: str, body: bytes, headers: Mapping[str, str]
    ) -> Reply:
        """Route, authorize and handle an in-process request; raise `Problem` if it is rejected."""
        if principal is None:
            raise Problem(401, "Unauthorized", "This voter does not recognize the credential.", "not_done")
        path, _, query = target.partition("?")
        route, params = self._table.find(method, path)
        access = MANAGEMENT[route.method, route.path]
        if principal is not LOCAL:
            access.authorize(principal)
        elif not access.stdin:
            detail = "This requires a credential: add --config FILE, such as recovery.toml to attest."
            raise Problem(403, "Forbidden", detail, "not_done")
        return await route.handler(
            Request(
                method=method,
                path=unquote(path),
                params=params,
                query=_parse_query(query),
                headers=headers,
                body=body,
                content_type="application/json",
                principal=principal,
                target=target,
            )
        )


def relay_handler(
    management: Management, bearers: Authenticator, refused: OnRefusal = lambda _: None
) -> Callable[[RelayRequest], Awaitable[Reply]]:
    """Return the receiving end of a relay, for `cluster_routes`.

    Args:
        bearers: the management listener's tokens; the caller is authenticated again here.
        refused: receives the requests that this voter rejects with 401 or 403.
    """
    return RelayHandler(management, bearers, refused).answer


@dataclass(frozen=True, slots=True)
class RelayHandler:
    """Answers a relayed request as the owner; never relays it again."""

    management: Management
    bearers: Authenticator
    refused: OnRefusal

    async def answer(self, relayed: RelayRequest) -> Reply:
        """Authenticate and authorize the original caller, then handle the request. A 401 or 403 is audited.

        Raises:
            Problem: 401, 404, 405, 403 as a listener would, then as `Management.answer_relayed`.
        """
        principal = await self.bearers.authenticate_with_refresh([relayed.caller])
        try:
            return await self._answer(principal, relayed)
        except Problem as problem:
            _report_refusal(self.refused, problem, principal, "another voter")
            raise

    async def _answer(self, principal: Principal | None, relayed: RelayRequest) -> Reply:
        """Route a relayed request, authorize its original caller and handle it; raise `Problem` if rejected."""
        if principal is None:
            raise unauthorized()
        path, _, query = relayed.path.partition("?")
        endpoint, params = _RELAYED.find(relayed.method, path)
        MANAGEMENT[endpoint.method, endpoint.path].authorize(principal)
        headers = {
            "authorization": relayed.caller.decode("utf-8", "surrogateescape"),
            "idempotency-key": relayed.idempotency_key,
        }
        return await self.management.answer_relayed(
            endpoint,
            Request(
                method=relayed.method,
                path=unquote(path),  # must match the first listener's, for the idempotency digest
                params=params,
                query=_parse_query(query),
                headers={name: value for name, value in headers.items() if value is not None},
                body=relayed.body,
                content_type=relayed.content_type,
                principal=principal,
                wait_s=relayed.wait_s,
            ),
        )


def _report_refusal(refused: OnRefusal, problem: Problem, principal: Principal | None, source: str) -> None:
    """Report a 401 or 403 for the audit log."""
    if problem.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        refused(Refusal(None if principal is None else principal.account, source, "management"))


_RELAYED: Final[RouteTable[Endpoint]] = RouteTable((each.method, each.path, each) for each in ENDPOINTS)


def _parse_query(text: str) -> dict[str, str]:
    """Parse a query string; raise a 400 `Problem` if it is malformed or repeats a parameter."""
    try:
        pairs = parse_qsl(text, keep_blank_values=True, strict_parsing=bool(text), max_num_fields=MAX_PARAMETERS)
    except ValueError as error:
        raise Problem(400, "Bad Request", "The query is malformed.", "not_done") from error
    query = dict(pairs)
    if len(query) != len(pairs):
        raise Problem(400, "Bad Request", "A query parameter is given twice.", "not_done")
    return query


def checking_min_version(route: Route) -> Route:
    """Return the route, made to check `min_version` and remove it, so that it is neither relayed nor part of a digest."""

    async def handle(request: Request) -> Reply:
        query = dict(request.query)
        needed = query.pop(MIN_VERSION_PARAMETER, None)
        if needed is None:
            return await route.handler(request)
        if needed not in map(str, range(1, VERSION + 1)):
            raise bad_request(
                f"The client needs cluster version {needed[:20]!r}, and this voter supports {VERSION}; upgrade the"
                " voters, or use the client of their release."
            )
        return await route.handler(replace(request, query=query))

    return replace(route, handler=handle)
