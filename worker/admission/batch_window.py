"""Lets a few short runs finish together before the worker contacts the owner.

Each exchange costs a Raft commit, which takes longer than a short command. Slots that report one at a time queue
behind each other's commits; slots that report together share them.
"""

import asyncio
from contextlib import suppress
from typing import Final

from fencepost.worker.ledger.ledger import Key
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.ports import Clock
from fencepost.worker.protocol.slots import Occupancy

BATCH_SLOTS: Final = 8
"""With this many free slots, an exchange is worth its cost."""
WINDOW_S: Final = 0.02
"""The wait for running attempts, and the longest run that counts as short."""
PERMIT_S: Final = 0.02
"""The further wait for attempts that still need their permits."""
RECENT_S: Final = 0.1
"""An attempt that was claimed longer ago is not expected to finish soon."""


class BatchWindow:
    """Opens while runs are short and slots are scarce, and closes once no other result is expected soon."""

    def __init__(self, occupied: Occupancy, clock: Clock) -> None:
        self._occupied, self._clock = occupied, clock
        self._claimed_mono_s: dict[Key, float] = {}
        self._until_mono_s = float("-inf")
        self._runs_are_short = False
        self._closed = asyncio.Event()
        self._closed.set()

    @property
    def is_open(self) -> bool:
        return not self._closed.is_set() and self._clock.mono_s() < self._until_mono_s

    def on_claimed(self, key: Key) -> None:
        """Record an attempt that has taken a slot. If that was the last one, a poll to an older owner would be aborted."""
        now_s = self._claimed_mono_s[key] = self._clock.mono_s()
        if self._runs_are_short and self._occupied.total_free == 0:
            self._open(now_s + PERMIT_S)

    def on_offer_granted(self, key: Key) -> None:
        """Record an attempt that got its claim and its permit together. Earlier results wait for it, to rejoin it."""
        now_s = self._claimed_mono_s[key] = self._clock.mono_s()
        if self._runs_are_short:
            self._open(now_s)

    def on_finished(self, key: Key, row: LedgerRow | None) -> None:
        """Open or close the window, after the attempt's slot has been freed."""
        self._claimed_mono_s.pop(key, None)
        self._runs_are_short, now_s = _was_short(row), self._clock.mono_s()
        latest_s = next(reversed(self._claimed_mono_s.values()), float("-inf"))
        if self._occupied.total_free >= BATCH_SLOTS or now_s - latest_s > RECENT_S:
            self._closed.set()
        elif self._runs_are_short:
            self._open(now_s)

    def _open(self, from_mono_s: float) -> None:
        """Open the window until `WINDOW_S` after a time. An open one is never extended."""
        if not self.is_open:
            self._until_mono_s = from_mono_s + WINDOW_S
            self._closed.clear()

    async def wait(self) -> None:
        """Wait until the window closes, for at most `WINDOW_S` plus `PERMIT_S`."""
        if self.is_open:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._until_mono_s - self._clock.mono_s()):
                    await self._closed.wait()


def _was_short(row: LedgerRow | None) -> bool:
    if row is None or row.outcome is None or row.consumed_ms is None:
        return False
    return row.outcome.ended_ms - row.consumed_ms <= WINDOW_S * 1000
