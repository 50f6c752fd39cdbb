"""A follower's requests to its leader, which end when that voter no longer leads."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import msgspec

from fencepost.cluster.api.relay import STATUS_PATH, Relay, RelayRequest, ReplyLost
from fencepost.cluster.http.listener import Reply
from fencepost.cluster.ports import LeaderSource

GRACE_S: Final = 0.25
"""How long a former leader may still answer. One that transfers leadership has answers on their way."""


class _LogEnd(msgspec.Struct):
    """The fields of a voter's `Status` that locate the end of the leader's log."""

    role: str
    last_index: int


class LeaderRelay:
    """A `Relay` that does not keep callers waiting for a hung leader after its successor is elected."""

    def __init__(self, relay: Relay, node: LeaderSource) -> None:
        self._relay = relay
        self._node = node
        self._awaited_voters: dict[asyncio.Timeout, str] = {}
        node.on_leader_change(self._update_deadlines)

    async def relay(self, voter: str, request: RelayRequest, /) -> Reply:
        """As `Relay.relay`, to the voter that leads now. A change of leader raises `ReplyLost`."""
        async with self._while_leading(voter):
            return await self._relay.relay(voter, request)

    async def fetch(self, voter: str, path: str, /) -> bytes | None:
        """As `Relay.fetch`, from any voter."""
        return await self._relay.fetch(voter, path)

    async def leader_last_index(self) -> int | None:
        """Return the end of the leader's log, which has every acknowledged change; None if no leader answers.

        The commit index would not do, because a new leader's lags behind its predecessor's.
        """
        own = self._node.status()
        if own.role == "leader":
            return own.last_index
        if own.leader is None:
            return None
        with suppress(ReplyLost, msgspec.MsgspecError):
            async with self._while_leading(own.leader):
                raw = await self.fetch(own.leader, STATUS_PATH)
            other = msgspec.json.decode(raw or b"", type=_LogEnd)
            if other.role == "leader":
                return other.last_index
        return None

    @asynccontextmanager
    async def _while_leading(self, voter: str) -> AsyncIterator[None]:
        deadline = asyncio.timeout(None)
        try:
            async with deadline:
                self._awaited_voters[deadline] = voter
                yield
        except TimeoutError:
            raise ReplyLost(f"{voter} no longer leads") from None
        finally:
            del self._awaited_voters[deadline]

    def _update_deadlines(self) -> None:
        leader = self._node.status().leader
        for deadline, voter in self._awaited_voters.items():
            if deadline.expired():
                continue
            if voter == leader:  # only its heartbeat was late
                deadline.reschedule(None)
            elif deadline.when() is None:
                deadline.reschedule(asyncio.get_running_loop().time() + GRACE_S)
