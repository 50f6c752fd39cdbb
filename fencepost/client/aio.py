"""The console's asyncio client."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import cast

import aiohttp

from fencepost.client.async_http import AsyncTransport, new_session
from fencepost.client.messages import NotSent, Queued, Request, Response, ResponseLost, Steps, with_token
from fencepost.client.operator_calls import RETRY_TIMEOUT_S, OperatorCalls
from fencepost.client.results import Result
from fencepost.failover.selector import VoterSelector
from fencepost.models.calls import Change, Read
from fencepost.tls.system_trust import system_context

Send = Callable[[Request], Awaitable[Response | None]]
"""Sends one request, as described in `Steps`."""


@dataclass(frozen=True, slots=True)
class AsyncClient:
    """A client that many credentials can share. Its methods raise the errors described in `OperatorCalls`.

    Attributes:
        retry_s: how long a change is retried.
    """

    selector: VoterSelector
    send: Send
    mono_s: Callable[[], float]
    retry_s: float = RETRY_TIMEOUT_S

    async def read[T](self, call: Read[T], token: bytes, timeout_s: float | None = None) -> Result[T]:
        """Send a query or dry run, allowing each voter `timeout_s`. The result is stale if no voter has a current one."""
        calls = OperatorCalls(self.selector, total_s=0.0, try_s=timeout_s)  # pages refresh themselves
        return await self._run(calls.read(call, allow_stale=True), token)

    async def change[T](self, call: Change[T], token: bytes, key: str, *, sent_before: bool) -> Result[T]:
        """Send a change under `key`, which with `sent_before` an earlier call or process may have sent."""
        calls = OperatorCalls(self.selector, total_s=self.retry_s, settle_s=self.retry_s)
        return await self._run(calls.change(call, key, sent_before=sent_before), token)

    async def _run[T](self, steps: Steps[T], token: bytes) -> T:
        return await run_steps(steps, lambda request: self.send(with_token(request, token)))


async def run_steps[T](steps: Steps[T], send: Send, sleep: Callable[[float], Awaitable[None]] = asyncio.sleep) -> T:
    """Perform the requests and delays that `steps` yields, pass it each response or failure, and return its result."""
    try:
        step = next(steps)
        while True:
            try:
                response = None
                if isinstance(step, Request):
                    response = await send(step)
                elif isinstance(step, Queued):
                    await asyncio.wait([asyncio.wrap_future(step.turn)], timeout=step.timeout_s)
                else:
                    await sleep(step)
            except (ResponseLost, NotSent) as error:
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration as stop:
        return cast("T", stop.value)
    finally:
        steps.close()  # a traceback would keep a cancelled call alive, and with it its turn


@asynccontextmanager
async def async_client(selector: VoterSelector, max_connections: int = 0) -> AsyncIterator[AsyncClient]:
    """Yield a client, and close its HTTP session afterwards. By default, connections are not limited."""
    # With a connection per request, a voter that has stopped is known to have received nothing.
    connector = aiohttp.TCPConnector(ssl=system_context(), force_close=True, limit=max_connections)
    async with new_session(connector) as http:
        yield AsyncClient(selector, AsyncTransport(selector, http).send, selector.mono_s)
