"""Health checks for load balancers. They need no token and accept any Host header, so they name no voter."""

import asyncio
import math
from http import HTTPStatus
from typing import Final

from aiohttp import web

from fencepost.client.aio import AsyncClient
from fencepost.client.messages import NotSent, Request, ResponseLost
from fencepost.runner.authorization import LEADER_CHECK_PATH

TIMEOUT_S: Final = 0.8
"""Below the one second that Kubernetes allows a probe by default."""


async def serve_healthz(_: web.Request) -> web.Response:
    return web.json_response({"healthy": True})


class Readiness:
    """Serves `/readyz`. Concurrent requests share one check, so that they cannot multiply the load on the voters."""

    def __init__(self, voters: AsyncClient) -> None:
        self._voters = voters
        self._checking = asyncio.Lock()
        self._checked_s = -math.inf
        self._is_ready = False

    async def serve(self, _: web.Request) -> web.Response:
        """Respond with 200 if one of this console's voters knows a leader, otherwise with 503."""
        asked_s = self._voters.mono_s()
        async with self._checking:
            if self._checked_s < asked_s:
                self._is_ready = await self._reaches_leader()
                self._checked_s = self._voters.mono_s()
        if self._is_ready:
            return web.json_response({"ready": True})
        body = {"ready": False, "why": "this console reaches no voter that knows a leader"}
        return web.json_response(body, status=HTTPStatus.SERVICE_UNAVAILABLE)

    async def _reaches_leader(self) -> bool:
        return any(await asyncio.gather(*map(self._knows_leader, self._voters.selector.urls)))

    async def _knows_leader(self, url: str) -> bool:
        request = Request(url, "GET", LEADER_CHECK_PATH, {}, b"", TIMEOUT_S, quiet_s=math.inf)
        try:
            response = await asyncio.wait_for(self._voters.send(request), TIMEOUT_S)
        except NotSent, ResponseLost, TimeoutError:
            return False
        return response is not None and response.status == HTTPStatus.OK
