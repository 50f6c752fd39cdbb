"""The asyncio client's keep-alive connections."""

import asyncio
import os
from collections.abc import AsyncGenerator
from typing import Final, TypeAlias

import aiohttp

from fencepost.client.application.base import MAX_IDLE_S
from fencepost.client.async_http import AsyncTransport, new_session
from fencepost.client.messages import Request, Response, ResponseLost, with_token
from fencepost.config.client_file import ClientConfig
from fencepost.failover.selector import VoterSelector
from fencepost.tls.system_trust import system_context

_Owner: TypeAlias = tuple[int, asyncio.AbstractEventLoop]
"""A process ID and an event loop."""
_Lifetime: TypeAlias = AsyncGenerator[aiohttp.ClientSession]

MAX_STOPPED_LOOPS: Final = 8
"""How many event loops that are neither running nor closed keep their connections."""


class SessionPool:
    """One HTTP session per process and event loop. A forked child never uses or closes its parent's."""

    def __init__(self, config: ClientConfig, selector: VoterSelector) -> None:
        """Start with no sessions; `send` opens one per process and event loop."""
        self._config = config
        self._selector = selector
        self._sessions: dict[_Owner, tuple[aiohttp.ClientSession, _Lifetime]] = {}

    async def send(self, request: Request) -> Response | None:
        """Send a request; return None if the address is unreachable.

        Opens and keeps a session for this process and event loop on first use.

        Raises:
            NotSent: the connection could not be set up.
            ResponseLost: the request may have been sent.
        """
        owner = os.getpid(), asyncio.get_running_loop()
        if (entry := self._sessions.get(owner)) is None:  # `entry` keeps the session open until this call ends
            lifetime = self._open_session(owner)
            entry = self._sessions[owner] = await anext(lifetime), lifetime
            await self._release_finished_loops(keep_stopped=MAX_STOPPED_LOOPS)
        session = entry[0]
        transport = AsyncTransport(self._selector, session, self._config.tls)
        try:
            response = await transport.send(with_token(request, self._config.token))
        except ResponseLost:  # the idle connections are probably broken too
            self._retire(owner, session)
            raise
        if response is not None and response.is_local_fault:
            self._retire(owner, session)
        return response

    def _retire(self, owner: _Owner, session: aiohttp.ClientSession) -> None:
        """Give later requests new connections. The session closes once its last request has finished."""
        if self._sessions.get(owner, (None,))[0] is session:
            self._sessions.pop(owner, None)

    async def _open_session(self, owner: _Owner) -> _Lifetime:
        """Yield a new session, then unregister and close it. `asyncio.run` closes this generator with its loop."""
        # `CallQueue` limits the connections. A wait in aiohttp's pool would count as time to connect.
        connector = aiohttp.TCPConnector(
            ssl=self._config.tls or system_context(), keepalive_timeout=MAX_IDLE_S, limit=0
        )
        async with new_session(connector) as session:
            try:
                yield session
            finally:
                self._retire(owner, session)

    async def _release_finished_loops(self, *, keep_stopped: int) -> None:
        """Give up the sessions of closed loops, and of all but the newest stopped ones, which may never run again.

        Once a stopped loop's generator is unreferenced, asyncio closes it on that loop, or collects both.
        """
        for owner in reversed(self._sessions.copy()):
            pid, loop = owner
            if pid != os.getpid() or loop.is_running():
                continue
            if loop.is_closed():
                if found := self._sessions.pop(owner, None):
                    await found[1].aclose()
            elif (keep_stopped := keep_stopped - 1) < 0:
                self._sessions.pop(owner, None)

    async def close(self) -> None:
        if found := self._sessions.get((os.getpid(), asyncio.get_running_loop())):
            await found[1].aclose()
        await self._release_finished_loops(keep_stopped=0)
