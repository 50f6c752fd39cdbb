"""Lets `doctor` on a worker's host read what its credential allows and where the voters are, without side effects."""

from collections.abc import Sequence

import msgspec

from fencepost.cluster.http.listener import Reply, Request, Route


def scope_route(admission_urls: Sequence[str]) -> Route:
    """Return the route that reports the caller's pools (null means all) and the current admission URLs."""

    async def handle(request: Request) -> Reply:
        pools = request.principal.pools
        return Reply(
            body=msgspec.json.encode({"pools": None if pools is None else sorted(pools), "urls": admission_urls})
        )

    return Route("GET", "/v1/scope", handle)
