"""A webhook receiver that records delivery latency and can simulate a dead endpoint.

Usage: python -m bench.support.webhook_receiver PORT
"""

import asyncio
import sys
import time
from datetime import datetime

from aiohttp import web

from bench.support.figures import MS


class Receiver:
    """A webhook endpoint that accepts every POST and records its delay since the scheduled time.

    `GET /late` returns and resets the latencies in ms. After `GET /late?dead=/e0`, requests to `/e0` hang and are not
    counted.
    """

    def __init__(self) -> None:
        self._latencies_ms: list[float] = []
        self._dead: str | None = None

    async def receive(self, request: web.Request) -> web.Response:
        """Record the latency and respond 204, or hang if this path is dead."""
        if request.path == self._dead:
            await asyncio.Event().wait()
        planned = request.headers.get("X-Scheduled-For")
        if planned is not None:
            self._latencies_ms.append(MS * (time.time() - datetime.fromisoformat(planned).timestamp()))
        await request.read()
        return web.Response(status=204)

    async def take_latencies(self, request: web.Request) -> web.Response:
        """Return and reset the latencies, and optionally mark a path as dead."""
        self._dead = request.query.get("dead", self._dead)
        latencies_ms, self._latencies_ms = self._latencies_ms, []
        return web.json_response(latencies_ms)


def main() -> None:
    """Serve the webhook receiver on the loopback port given as the first argument."""
    receiver, app = Receiver(), web.Application()
    app.router.add_get("/late", receiver.take_latencies)
    app.router.add_post("/{path:.*}", receiver.receive)
    web.run_app(app, host="127.0.0.1", port=int(sys.argv[1]), print=None, access_log=None)


if __name__ == "__main__":
    main()
