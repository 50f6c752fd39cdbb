"""Lets `doctor` on a worker's host read what the worker's credential allows, without side effects."""

from typing import Final

import msgspec

from fencepost.cluster.http.listener import Reply, Request, Route


async def _allowed_pools(request: Request) -> Reply:
    """Reply with the pools that the caller's credential may serve; null means all."""
    pools = request.principal.pools
    return Reply(body=msgspec.json.encode({"pools": None if pools is None else sorted(pools)}))


SCOPE_ROUTE: Final = Route("GET", "/v1/scope", _allowed_pools)
