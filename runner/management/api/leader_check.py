"""The health check behind a console's `/readyz`. A console has no token, so the response is only a flag."""

from http import HTTPStatus

from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.runner.authorization import LEADER_CHECK_PATH
from fencepost.runner.management.api.ports import Member


def leader_check_route(node: Member) -> Route:
    """Return the route. Unlike `/readyz`, it ignores low disks and clock steps: fixing those may take a console."""

    async def handle(_: Request) -> Reply:
        if node.is_retired or node.status().leader is None:
            return Reply(HTTPStatus.SERVICE_UNAVAILABLE, b'{"ready":false}')
        return Reply(body=b'{"ready":true}')

    return Route("GET", LEADER_CHECK_PATH, handle)
