"""Keep-alive connections of the asyncio client."""

import asyncio
import os
import ssl
from collections.abc import AsyncGenerator
from typing import TypeAlias

import aiohttp

from fencepost.client.aio import send_request
from fencepost.client.application.base import MAX_IDLE_S
from fencepost.client.failover import CONNECT_TIMEOUT_S, Request, Response
from fencepost.config.client_file import ClientConfig

_Owner: TypeAlias = tuple[int, asyncio.AbstractEventLoop]
"""A process ID and an event loop."""
_Lifetime: TypeAlias = AsyncGenerator[aiohttp.ClientSession, None]


class SessionPool:
    """One HTTP session per process and event loop. A forked child never uses or closes its parent's."""

    def __init__(self, config: ClientConfig) -> None:
        """Start with no sessions; `send` opens one per process and event loop."""
        self._config = config
        self._sessions: dict[_Owner, tuple[aiohttp.ClientSession, _Lifetime]] = {}

    async def send(self, request: Request) -> Response | None:
        """Send a request; return None if the address is unreachable.

        Opens and keeps a session for this process and event loop on first use.

        Raises:
            SSLError: the TLS handshake failed, so nothing was sent.
            ResponseLost: the request may have been sent.
        """
        owner = os.getpid(), asyncio.get_running_loop()
        if owner not in self._sessions:
            lifetime = self._open_session(owner)
            self._sessions[owner] = await anext(lifetime), lifetime
        limit_s = request.timeout_s
        timeout = aiohttp.ClientTimeout(
            total=3 * limit_s, connect=limit_s, sock_connect=CONNECT_TIMEOUT_S, sock_read=limit_s
        )
        try:
            return await send_request(self._sessions[owner][0], self._config.token, request, timeout)
        except aiohttp.ClientSSLError as error:
            raise ssl.SSLError(0, str(error.__cause__)) from error

    async def _open_session(self, owner: _Owner) -> _Lifetime:
        """Yield a new session, then unregister and close it. `asyncio.run` closes this generator with its loop."""
        connector = aiohttp.TCPConnector(ssl=self._config.tls or True, keepalive_timeout=MAX_IDLE_S)
        async with aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar()) as session:
            try:
                yield session
            finally:
                del self._sessions[owner]

    async def close(self) -> None:
        if found := self._sessions.get((os.getpid(), asyncio.get_running_loop())):
            await found[1].aclose()
