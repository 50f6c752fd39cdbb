"""Followers forward the requests of workers that do not reach the owner themselves.

A follower first redirects a worker, because a direct connection is cheaper. A worker that comes back has found no
better way, so its requests are forwarded. Workers of every release benefit, and none can cause an election.
"""

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from fencepost.cluster.api.relay import (
    RELAYED_HEADER,
    WORKER_PATH,
    Relay,
    RelayRequest,
    ReplyLost,
    Unreachable,
    WorkerIdentity,
    make_relay_handler,
)
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.load_limits import Limits, RequestLimiter
from fencepost.cluster.http.problem import Problem, unauthorized
from fencepost.cluster.http.routing import RouteTable
from fencepost.cluster.ports import LeaderSource
from fencepost.runner.admission.routes import require_media_type, worker_principal
from fencepost.runner.authorization import ADMISSION
from fencepost.runner.runner import Runner
from fencepost.runner.workers.registry import MAX_INSTANCES, credential_of
from fencepost.worker.protocol import COPY_HEADER

REDIRECT_EVERY_S: Final = 60.0
"""How often a forwarded worker is redirected again, so that it returns to the owner after a repair."""
LIMITS: Final = Limits(requests=1_000, requests_per_caller=2 * MAX_INSTANCES)
"""Forwarded requests in progress. Those of four followers leave room in the owner's cluster listener."""


class RedirectedWorkers:
    """The workers that this voter has redirected in the current term and period."""

    def __init__(self) -> None:
        self._period = (0, 0.0)
        self._by_credential: dict[str, set[str]] = {}

    def add(self, worker: str, term: int, mono_s: float) -> bool:
        """Record a worker, and return whether it is new. Beyond a credential's limit, no instance is."""
        period = (term, mono_s // REDIRECT_EVERY_S)
        if period != self._period:
            self._period = period
            self._by_credential.clear()
        workers = self._by_credential.setdefault(credential_of(worker), set())
        if worker in workers or len(workers) >= MAX_INSTANCES:
            return False
        workers.add(worker)
        return True


class Forwarding:
    """Both ends of forwarding: the follower's admission routes, and the owner's route for other voters."""

    def __init__(
        self,
        routes: Sequence[Route],
        *,
        runner: Runner,
        node: LeaderSource,
        relay: Relay,
        urls: Sequence[str],
        bearers: Authenticator,
        mono_s: Callable[[], float],
        pool: ConnectionPool,
        requires_certificates: bool,
    ) -> None:
        """Wrap `routes`, which serve workers on the owner and redirect them elsewhere.

        Args:
            urls: all voters' current admission URLs.
            bearers: the admission listener's tokens.
            pool: lends the connections to the owner.
            requires_certificates: the admission listener demands each worker's own certificate.
        """
        self._routes = routes
        self._table = RouteTable((each.method, each.path, each) for each in routes)
        self._runner = runner
        self._node = node
        self._relay = relay
        self._urls = urls
        self._bearers = bearers
        self._mono_s = mono_s
        self._requires_certificates = requires_certificates
        self._redirected = RedirectedWorkers()
        self._limiter = RequestLimiter(LIMITS)
        self._pool = pool

    def admission_routes(self) -> list[Route]:
        return [replace(each, handler=partial(self._answer_worker, each)) for each in self._routes]

    def cluster_route(self) -> Route:
        return Route("POST", WORKER_PATH, make_relay_handler(self.answer_forwarded), is_paced=True)

    async def _answer_worker(self, local: Route, request: Request) -> Reply:
        owner = self._runner.owner()
        if owner is None or self._runner.is_owner:
            return await local.handler(request)
        status = self._node.status()
        is_first_request = self._redirected.add(worker_principal(request).name, status.term, self._mono_s())
        is_linked = any(each.name == owner and each.connected for each in status.voters)
        if not is_first_request and is_linked and self._pool.has_spare():
            with contextlib.suppress(Unreachable):
                return await self._forward(owner, request)
        redirect = await local.handler(request)
        if any(urlsplit(url).netloc == request.headers.get("host") for url in self._urls):
            return redirect
        # The worker came through a load balancer, where only a new connection can reach another voter.
        return replace(redirect, headers={"Connection": "close"})

    async def _forward(self, owner: str, request: Request) -> Reply:
        """Send a request to the owner, once. Raise `Unreachable` only if the owner has not handled it."""
        require_media_type(request)
        identity = WorkerIdentity(
            instance=request.headers.get(COPY_HEADER.lower(), ""),
            certificate=request.principal.name if self._requires_certificates else "",
        )
        forwarded = RelayRequest(
            method=request.method,
            path=request.path,
            caller=request.headers["authorization"].encode("utf-8", "surrogateescape"),
            body=request.body,
            content_type=request.content_type or "application/json",
            worker=identity,
        )
        try:
            with self._limiter.admitted(request.principal.account), self._pool.outgoing():
                reply = await self._relay.relay(owner, forwarded)
        except ReplyLost as error:
            detail = f"The response of the owner {owner} was lost; repeating the same request is safe."
            raise Problem(503, "Outcome Unknown", detail, "unknown") from error
        return replace(reply, headers={**reply.headers, RELAYED_HEADER: "true"})

    async def answer_forwarded(self, forwarded: RelayRequest) -> Reply:
        """Check a forwarded request as the admission listener would, and handle it. It is never forwarded again.

        Only the follower saw the worker's certificate, so it states the name that it verified.
        """
        principal = await self._bearers.authenticate_with_refresh([forwarded.caller])
        if principal is None or forwarded.worker is None:
            raise unauthorized()
        route, _ = self._table.find(forwarded.method, forwarded.path)
        ADMISSION[route.method, route.path].authorize(principal)
        if self._requires_certificates and forwarded.worker.certificate != principal.name:
            detail = (
                f"The owner requires the certificate of {principal.name}, which the forwarding voter did not check;"
                " give all voters the same [tls] settings and principals."
            )
            raise Problem(403, "Forbidden", detail, "not_done")
        instance = forwarded.worker.instance
        request = Request(
            method=route.method,
            path=route.path,
            params={},
            query={},
            headers={COPY_HEADER.lower(): instance} if instance else {},
            body=forwarded.body,
            content_type=forwarded.content_type,
            principal=principal,
        )
        return await route.handler(request)
