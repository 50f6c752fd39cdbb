"""Stops a voter whose disk was replaced from serving its data, which will never be current again."""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import Status

ALWAYS_SERVED: Final = frozenset({"/v1/status", "/cluster/status", "/healthz", "/readyz", "/metrics"})


def unless_retired(route: Route, status_of: Callable[[], Status]) -> Route:
    """Return the route, made to respond with 503 on a retired voter unless it is in `ALWAYS_SERVED`."""

    async def handle(request: Request) -> Reply:
        if (status := status_of()).is_retired:
            detail = (
                f"This {status.name} was replaced and serves only status, health checks and metrics. Use another voter;"
                " stop this one and delete its data directory."
            )
            raise Problem(503, "Service Unavailable", detail, "not_done", code="voter_retired")
        return await route.handler(request)

    return route if route.path in ALWAYS_SERVED else replace(route, handler=handle)
