"""Lets `doctor` on a worker's host read what its credential allows and where the voters are, without side effects."""

import sqlite3
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import msgspec

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.runner.checkpoint.tables import queries

ReadPools = Callable[[Callable[[sqlite3.Connection], dict[str, int]]], Awaitable[dict[str, int]]]


def scope_route(admission_urls: Sequence[str], read: ReadPools) -> Route:
    """Return the route that reports the caller's pools (null means all) and the current admission URLs.

    A caller that may serve all pools also gets those that are defined, according to this voter.
    """

    async def handle(request: Request) -> Reply:
        pools = request.principal.pools
        scope = {"pools": None if pools is None else sorted(pools), "urls": admission_urls}
        if pools is None:
            with suppress(NotApplied):
                scope["defined_pools"] = list(await read(queries.pool_limits))
        return Reply(body=msgspec.json.encode(scope))

    return Route("GET", "/v1/scope", handle)
