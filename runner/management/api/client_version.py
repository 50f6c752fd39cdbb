"""Refuses the requests of clients that need a newer voter."""

from dataclasses import replace

from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.models.min_version import MIN_VERSION_PARAMETER
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.management.api.parameters import bad_request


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
