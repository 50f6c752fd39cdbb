"""Wakes the owner's loop at the next scheduled time, and at least once per pulse."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final, NoReturn

from fencepost.cluster.ports import Clock

_ROUND_UP_S: Final = 0.001  # occurrences are whole milliseconds; waking early would find none due


def wait_s(until_mono_s: float | None, mono_s: float, pulse_s: float) -> float:
    """Return the seconds until a deadline, clamped to [0, pulse_s]; `pulse_s` if there is none."""
    if until_mono_s is None:
        return pulse_s
    return min(max(until_mono_s - mono_s, 0.0), pulse_s)


class Ticker:
    """The runner's single timer: holds one requested wake-up time, and otherwise ticks every `pulse_s` seconds."""

    def __init__(self, *, clock: Clock, pulse_s: float) -> None:
        self._clock = clock
        self._pulse_s = pulse_s
        self._until_mono_s: float | None = None
        self._rescheduled = asyncio.Event()

    def wake_in(self, in_s: float | None) -> None:
        """Set the next tick to `in_s` seconds from now, replacing any request. None leaves the periodic tick."""
        self._until_mono_s = None if in_s is None else self._clock.mono_s() + in_s + _ROUND_UP_S
        self._rescheduled.set()

    async def run(self, on_tick: Callable[[], None]) -> NoReturn:
        """Call `on_tick` at each requested time, or after `pulse_s` without one, until cancelled.

        `wake_in` restarts the wait.
        """
        while True:
            self._rescheduled.clear()
            wait = wait_s(self._until_mono_s, self._clock.mono_s(), self._pulse_s)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    await self._rescheduled.wait()
                    continue
            self._until_mono_s = None
            on_tick()
