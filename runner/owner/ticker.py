"""Wakes the owner's loop at the next scheduled time, and at least once per pulse."""

import asyncio
from collections.abc import Callable
from typing import Final

_ROUND_UP_S: Final = 0.001  # occurrences are whole milliseconds; waking early would find none due


class Ticker:
    """The runner's single timer: holds one requested wake-up time, and otherwise ticks every `pulse_s` seconds."""

    def __init__(self, *, pulse_s: float) -> None:
        self._pulse_s = pulse_s
        self._on_tick: Callable[[], None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def wake_in(self, in_s: float | None) -> None:
        """Set the next tick to `in_s` seconds from now, replacing any request. None leaves the periodic tick."""
        if self._timer is not None:
            self._timer.cancel()
        if self._on_tick is not None:
            wait_s = self._pulse_s if in_s is None else min(in_s + _ROUND_UP_S, self._pulse_s)
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._tick, self._on_tick)

    async def run(self, on_tick: Callable[[], None]) -> None:
        """Call `on_tick` at each requested time, or after `pulse_s` without one, until cancelled."""
        self._on_tick = on_tick
        self.wake_in(None)
        try:
            await asyncio.Event().wait()
        finally:
            self._on_tick = None
            self.wake_in(None)

    def _tick(self, on_tick: Callable[[], None]) -> None:
        self.wake_in(None)
        on_tick()
