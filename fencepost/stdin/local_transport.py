"""In-process transport from a runner's standard input to its management API."""

import asyncio
import concurrent.futures
import threading
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import structlog

from fencepost.client.messages import Request, Response, ResponseLost
from fencepost.client.sync import Client, RetryPolicy
from fencepost.config.client_file import load_client
from fencepost.failover.selector import VoterSelector
from fencepost.runner.management.api.routes import StdinHandler

SETTLE_S: Final = 5.0
"""How long an unanswered change is resent. Other errors are reported at once, because later lines wait."""

_log = structlog.get_logger("fencepost.stdin")


class LocalTransport:
    """Passes requests from another thread to the voter's event loop, one at a time."""

    def __init__(self, name: str, endpoint: StdinHandler) -> None:
        """Bind to the running event loop, which must be the voter's. `name` appears in errors."""
        self._name = name
        self._endpoint = endpoint
        self._loop = asyncio.get_running_loop()
        self._in_flight: concurrent.futures.Future[Any] | None = None
        self._aborted = threading.Event()

    def client(self, config: Path | None) -> Client:
        """Return a client that calls this voter in process, using the token in `config`, if any.

        It accepts stale reads: a voter that is not the owner has no other way to answer without a token.
        """
        token = None if config is None else load_client(config).token
        bearer = {} if token is None else {"authorization": f"Bearer {token.decode('ascii')}"}
        retry = RetryPolicy(time.monotonic, self._sleep, total_s=0.0, settle_s=SETTLE_S)
        return Client(VoterSelector([self._name], time.monotonic), partial(self._send, bearer), retry, allow_stale=True)

    def abort(self) -> None:
        """Cancel the request in flight and refuse further ones."""
        self._aborted.set()
        if self._in_flight is not None:
            self._in_flight.cancel()

    def _sleep(self, duration_s: float) -> None:
        self._aborted.wait(duration_s)

    def _send(self, bearer: Mapping[str, str], request: Request) -> Response | None:
        """Run a request on the event loop and block for the response. Raises ResponseLost if the outcome is unknown."""
        if self._aborted.is_set():
            return None
        all_headers = {**{name.lower(): value for name, value in request.headers.items()}, **bearer}
        self._in_flight = asyncio.run_coroutine_threadsafe(
            self._endpoint.answer(request.method, request.target, request.body, all_headers), self._loop
        )
        if self._aborted.is_set():
            self._in_flight.cancel()
        try:
            reply = self._in_flight.result()
        except concurrent.futures.CancelledError:
            raise ResponseLost("this voter stopped before it responded") from None
        except Exception as error:  # noqa: BLE001 - as in a listener: a fault in one command must not stop the voter
            _log.error("a command on standard input failed", target=request.target, error=type(error).__name__)
            raise ResponseLost("internal error; see this voter's log") from None
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)
