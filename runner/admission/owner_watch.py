"""Tells workers who the owner is, at once or when it changes.

A hung owner looks like one that is holding a poll. A worker therefore keeps this question open at a follower, which
costs far less than asking repeatedly.
"""

import asyncio
import contextlib
from typing import Annotated, Final

import msgspec

from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import LeaderSource
from fencepost.failover.probe import MAX_WATCH_S, OWNER_PATH, OwnerView

HELD_SHARE: Final = 0.5
"""The share of the listener's connections that watches may hold. Further ones are answered at once."""
MAX_PROXIED_HOLD_S: Final = 25.0
"""Less than the read timeout in deploy/nginx/fencepost.conf."""


class _Query(msgspec.Struct):
    after_term: int = 0
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=MAX_WATCH_S)] = 0.0


class OwnerWatch:
    """Serves the owner probe of the admission listener."""

    def __init__(
        self, node: LeaderSource, connections: int = DEFAULT_LIMITS.connections, *, may_be_proxied: bool = False
    ) -> None:
        """`connections` is the listener's limit."""
        self._node = node
        self._held = 0
        self._max_held = connections * HELD_SHARE
        self._max_hold_s = MAX_PROXIED_HOLD_S if may_be_proxied else MAX_WATCH_S
        self._changed = asyncio.Event()
        self._is_closed = False
        node.on_leader_change(self._wake)

    def route(self) -> Route:
        return Route("GET", OWNER_PATH, self._answer, is_paced=True)

    def close(self) -> None:
        """Answer all watches, which would otherwise delay the listener's shutdown."""
        self._is_closed = True
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def _answer(self, request: Request) -> Reply:
        try:
            query = msgspec.convert(request.query, _Query, strict=False)
        except msgspec.ValidationError as error:
            raise Problem(400, "Bad Request", f"Invalid query: {error}.", "not_done") from None
        if query.wait_s > 0 and request.principal.role == "worker" and self._held < self._max_held:
            await self._hold(query)
        status = self._node.status()
        return Reply(body=msgspec.json.encode(OwnerView(status.name, status.leader, status.term)))

    async def _hold(self, query: _Query) -> None:
        self._held += 1
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(query.wait_s, self._max_hold_s)):
                    while self._should_hold(query.after_term):
                        await self._changed.wait()
        finally:
            self._held -= 1

    def _should_hold(self, after_term: int) -> bool:
        status = self._node.status()
        if self._is_closed or status.role == "leader":  # a leader needs its connections for polls
            return False
        return status.leader is None or status.term <= after_term
