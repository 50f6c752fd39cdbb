"""The asyncio client."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final, TypeVar

import aiohttp

from fencepost.client.failover import READ_TIMEOUT_S, Request, Response, ResponseLost, Steps, change_steps, read_steps
from fencepost.client.results import Result
from fencepost.models.calls import Change, Read

T = TypeVar("T")

CONNECT_TIMEOUT_S: Final = 3.0
MAX_RESPONSE_BYTES: Final = 16 << 20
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
        """Send a query or dry run, allowing each voter `timeout_s`."""
        return await self._run(read_steps(self._voter_order, call), token, timeout_s)

    async def change(self, call: Change[T], token: bytes, key: str, because: str | None = None) -> Result[T]:
        """Send a change under an idempotency key; `because` goes into the audit log."""
        return await self._run(
            change_steps(self._voter_order, call.with_query(because=because), key, self.mono_s), token
        )

    @property
    def _voter_order(self) -> Sequence[str]:
        """The voter URLs in the order to try them, unresponsive ones last."""
        return sorted(self.urls, key=self.unresponsive.__contains__)

    async def _run(self, steps: Steps[T], token: bytes, timeout_s: float | None = None) -> T:
        """Perform the requests and sleeps that `steps` yields and return its result, updating `unresponsive`."""
        try:
            step = next(steps)
            while True:
                if isinstance(step, float):
                    await asyncio.sleep(step)
                    step = steps.send(None)
                    continue
                try:
                    reply = await asyncio.wait_for(self._exchange(step, token), timeout_s)
                except (ResponseLost, TimeoutError) as lost:
                    self.unresponsive.add(step.voter)
                    step = steps.throw(lost if isinstance(lost, ResponseLost) else ResponseLost(_TIMED_OUT))
                else:
                    self.unresponsive.discard(step.voter)
                    step = steps.send(reply)
        except StopIteration as end:
            response: T = end.value
            return response

    async def _exchange(self, request: Request, token: bytes) -> Response | None:
        """Send one request; return None if the voter is unreachable or TLS fails. May raise ResponseLost."""
        try:
            return await send_request(self.http, token, request, self.http.timeout)
        except aiohttp.ClientSSLError:
            return None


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
