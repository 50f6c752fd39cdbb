"""The voters as the console asks them: the steps of `fencepost.client.failover`, taken without keeping anybody else waiting."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

import aiohttp

from fencepost.client.failover import Request, Response, ResponseLost, Result, Steps

CONNECT_S: Final = 3.0
ANSWER_S: Final = 20.0
MAX_ANSWER_BYTES: Final = 16 << 20
HANGS: Final = "it takes requests and does not answer; its process may hang"


@dataclass(frozen=True, slots=True)
class AsyncClient:
    """The way to the management API.

    Attributes:
        urls: of each voter, in the order in which they are tried.
        http: opens a connection for each request: if nobody takes it, certainly nothing was done.
        silent: those that took the newest request and did not answer.
    """

    urls: Sequence[str]
    http: aiohttp.ClientSession
    mono_s: Callable[[], float]
    silent: set[str] = field(default_factory=set, kw_only=True)

    @property
    def in_turn(self) -> Sequence[str]:
        """The voters as a call tries them: last those that took a request and did not answer."""
        return sorted(self.urls, key=self.silent.__contains__)

    async def take(self, steps: Steps, token: bytes, answer_s: float | None = None) -> Result:
        """Take the steps of a call as the holder of a credential, and return what it comes to; raises as they do.

        Args:
            answer_s: how long each voter has for its answer, of what changes nothing.
        """
        try:
            step = next(steps)
            while True:
                if isinstance(step, float):
                    await asyncio.sleep(step)
                    step = steps.send(None)
                    continue
                try:
                    reply = await asyncio.wait_for(self._exchanged(step, token), answer_s)
                except (ResponseLost, TimeoutError) as lost:
                    self.silent.add(step.voter)
                    step = steps.throw(lost if isinstance(lost, ResponseLost) else ResponseLost(HANGS))
                else:
                    self.silent.discard(step.voter)
                    step = steps.send(reply)
        except StopIteration as end:
            answer: Result = end.value
            return answer

    async def _exchanged(self, offer: Request, token: bytes) -> Response | None:
        """Send one request and return the whole answer; None if nobody is there."""
        bearer = {"Authorization": f"Bearer {token.decode('ascii')}", "Content-Type": "application/json"}
        url, headers = offer.voter + offer.target, {**offer.headers, **bearer}
        try:
            async with self.http.request(offer.method, url, data=offer.body or None, headers=headers) as answer:
                body = bytearray()
                async for piece in answer.content.iter_any():
                    body += piece
                    if len(body) > MAX_ANSWER_BYTES:
                        raise ResponseLost(f"the answer is longer than {MAX_ANSWER_BYTES} bytes")
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
            return None
        except TimeoutError as fault:
            raise ResponseLost(HANGS) from fault
        except (aiohttp.ClientError, OSError) as fault:
            raise ResponseLost(f"no whole answer ({type(fault).__name__})") from fault
        return Response(answer.status, {name.lower(): value for name, value in answer.headers.items()}, bytes(body))


@asynccontextmanager
async def async_client(urls: Sequence[str], mono_s: Callable[[], float]) -> AsyncIterator[AsyncClient]:
    """Yield the way to the voters at these addresses."""
    limits = aiohttp.ClientTimeout(sock_connect=CONNECT_S, sock_read=ANSWER_S)
    connector = aiohttp.TCPConnector(force_close=True, limit=0)
    async with aiohttp.ClientSession(connector=connector, timeout=limits) as http:
        yield AsyncClient(urls, http, mono_s)
