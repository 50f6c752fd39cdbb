"""Serves `/healthz` and `/readyz` for a standalone worker.

A failed liveness check gets the worker killed, which leaves its running tasks Unknown. So the listener has its own
thread, and keeps answering during a slow import and while the worker's event loop is busy.
"""

import asyncio
import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import ExitStack
from dataclasses import replace
from http import HTTPStatus
from socket import socket
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.listener import Listener, Reply, Request, Route, bind_socket
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.config.address import Address
from fencepost.config.worker_variables import PROBES_VARIABLE
from fencepost.process.worker.green_threads import private_running_loop
from fencepost.runner.authorization import PROBES
from fencepost.worker.engine.tracked_work import forks

_LIMITS: Final = replace(DEFAULT_LIMITS, connections=32)
"""Few connections, so that callers cannot use up the descriptors that jobs need."""
_CLOSE_S: Final = 2.0


class ProbeListener:
    """The listener of the health checks, and its thread."""

    def __init__(self, is_ready: Callable[[], bool]) -> None:
        self._is_ready = is_ready

    def start(self, address: Address, stack: ExitStack) -> None:
        """Serve the checks until `stack` closes. Raises Unfit if the address cannot be bound."""
        try:
            bound = stack.enter_context(bind_socket("probes", address.host, address.port))
        except Unfit as error:
            raise Unfit(f"{error} or in {PROBES_VARIABLE}") from None
        forks.close_in_children(bound, socket.close)  # a surviving child would keep the port from the next worker
        until_cancelled = Future[None]()
        with_log_fields = contextvars.copy_context().run
        thread = threading.Thread(
            target=with_log_fields, args=(self._run, bound, until_cancelled), name="fencepost-probes", daemon=True
        )
        thread.start()
        stack.callback(thread.join, _CLOSE_S)
        stack.callback(until_cancelled.cancel)

    def _run(self, bound: socket, until_cancelled: Future[None]) -> None:
        # The application is being imported, and may install another event loop policy at any moment.
        with private_running_loop(), asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
            runner.run(self._serve(bound, until_cancelled))

    async def _serve(self, bound: socket, until_cancelled: Future[None]) -> None:
        routes = [Route("GET", "/healthz", _get_healthz), Route("GET", "/readyz", self._get_readyz)]
        listener = Listener(
            name="probes",
            socket=bound,
            bearers=Authenticator(()),
            routes=routes,
            access={(each.method, each.path): PROBES[each.method, each.path] for each in routes},
            max_body_bytes=0,
            limits=_LIMITS,
        )
        await listener.start()
        await asyncio.wait([asyncio.wrap_future(until_cancelled)])
        await listener.close()

    async def _get_readyz(self, _: Request) -> Reply:
        if self._is_ready():
            return Reply(HTTPStatus.OK, b'{"ready":true}')
        return Reply(HTTPStatus.SERVICE_UNAVAILABLE, b'{"ready":false}')


async def _get_healthz(_: Request) -> Reply:
    return Reply(HTTPStatus.OK, b'{"healthy":true}')
