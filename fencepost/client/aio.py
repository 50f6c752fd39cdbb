"""The asyncio client."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final, TypeVar, cast

import aiohttp

from fencepost.client.failover import (
    CONNECT_TIMEOUT_S,
    MAX_RESPONSE_BYTES,
    READ_TIMEOUT_S,
    Request,
    Response,
    ResponseLost,
    Steps,
    change_steps,
    read_steps,
)
from fencepost.client.results import Result
from fencepost.models.calls import Change, Read

T = TypeVar("T")

_TIMED_OUT: Final = "timed out waiting for a response; the voter may be hung"


@dataclass(frozen=True, slots=True)
class AsyncClient:
    """A client that many credentials can share. Its methods raise the errors described in `failover`.

    Attributes:
        http: must open a connection per request, so that a failure to connect proves that nothing was sent.
        unresponsive: voters that left their last request unanswered; they are tried last.
    """

    urls: Sequence[str]
    http: aiohttp.ClientSession
    mono_s: Callable[[], float]
    unresponsive: set[str] = field(default_factory=set, kw_only=True)

    async def read(self, call: Read[T], token: bytes, timeout_s: float | None = None) -> Result[T]:
        """Send a query or dry run, allowing each voter `timeout_s`. The result is stale if no voter has a current one."""
        steps = read_steps(self._voter_order, call, self.mono_s, allow_stale=True)
        return await run_steps(steps, partial(self._send, token, timeout_s))

    async def change(self, call: Change[T], token: bytes, key: str, because: str | None = None) -> Result[T]:
        """Send a change under an idempotency key; `because` goes into the audit log."""
        steps = change_steps(self._voter_order, call.with_query(because=because), key, self.mono_s)
        return await run_steps(steps, partial(self._send, token, None))

    @property
    def _voter_order(self) -> Sequence[str]:
        """The voter URLs in the order to try them, unresponsive ones last."""
        return sorted(self.urls, key=self.unresponsive.__contains__)

    async def _send(self, token: bytes, timeout_s: float | None, request: Request) -> Response | None:
        """Send one request within `timeout_s`, and update `unresponsive`."""
        try:
            response = await asyncio.wait_for(self._exchange(request, token), timeout_s)
        except ResponseLost:
            self.unresponsive.add(request.voter)
            raise
        except TimeoutError as error:
            self.unresponsive.add(request.voter)
            raise ResponseLost(_TIMED_OUT) from error
        self.unresponsive.discard(request.voter)
        return response

    async def _exchange(self, request: Request, token: bytes) -> Response | None:
        """Send one request; return None if the voter is unreachable or TLS fails. May raise ResponseLost."""
        try:
            return await send_request(self.http, token, request, self.http.timeout)
        except aiohttp.ClientSSLError:
            return None


async def run_steps(
    steps: Steps[T],
    send: Callable[[Request], Awaitable[Response | None]],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> T:
    """Perform the requests and delays that `steps` yields, pass it each response or failure, and return its result."""
    try:
        step = next(steps)
        while True:
            try:
                response = await (sleep(step) if isinstance(step, float) else send(step))
            except (ResponseLost, ssl.SSLError) as error:
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration as stop:
        return cast("T", stop.value)


async def send_request(
    http: aiohttp.ClientSession, token: bytes, request: Request, limits: aiohttp.ClientTimeout
) -> Response | None:
    """Send one request and read up to `MAX_RESPONSE_BYTES` of response; return None if the address is unreachable.

    Raises:
        ClientSSLError: the TLS handshake failed, so nothing was sent.
        ResponseLost: the request may have been sent.
    """
    bearer = {"Authorization": f"Bearer {token.decode('ascii')}", "Content-Type": "application/json"}
    url, headers = request.voter + request.target, {**request.headers, **bearer}
    try:
        async with http.request(
            request.method, url, data=request.body or None, headers=headers, timeout=limits, allow_redirects=False
        ) as response:
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > MAX_RESPONSE_BYTES:
                    raise ResponseLost(f"the response is longer than {MAX_RESPONSE_BYTES} bytes")
    except aiohttp.ClientSSLError:
        raise
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
        return None
    except TimeoutError as error:
        raise ResponseLost(_TIMED_OUT) from error
    except (aiohttp.ClientError, OSError) as error:
        raise ResponseLost(f"incomplete response ({type(error).__name__})") from error
    return Response(response.status, {name.lower(): value for name, value in response.headers.items()}, bytes(body))


@asynccontextmanager
async def async_client(urls: Sequence[str], mono_s: Callable[[], float]) -> AsyncIterator[AsyncClient]:
    """Yield a client for the voters at `urls`, and close its HTTP session afterwards."""
    limits = aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S)
    connector = aiohttp.TCPConnector(force_close=True, limit=0)
    async with aiohttp.ClientSession(connector=connector, timeout=limits) as http:
        yield AsyncClient(urls, http, mono_s)
