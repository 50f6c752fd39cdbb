"""Schedules the next tick in the absence of events."""

from collections.abc import Iterable
from typing import Final

from fencepost.cluster.ports import Timing

MIN_INTERVAL_S: Final = 0.001  # timers may fire slightly early


class TickTimer:
    """Schedules the next tick at the earliest deadline, at most half the minimum election timeout away.

    The cap ensures that work without a registered deadline is only late, never stuck. Deadlines before the last tick
    are ignored: that tick did the work, or an event will trigger it.

    Attributes:
        until_mono_s: when the next tick is due.
        interval_s: the interval from the start of the last tick.
    """

    def __init__(self, timing: Timing, now_mono_s: float) -> None:
        """The first tick is due immediately."""
        self._max_interval_s, self.until_mono_s, self.interval_s = timing.raft_min_s / 2, now_mono_s, 0.0

    def schedule(self, ticked_mono_s: float, deadlines: Iterable[float]) -> None:
        """Schedule the next tick at the first of `deadlines` from `ticked_mono_s` on, within the interval limits.

        Earlier deadlines are ignored. The interval is from `MIN_INTERVAL_S` to half the minimum election timeout.
        """
        first_s = min((each for each in deadlines if each >= ticked_mono_s), default=float("inf"))
        self.interval_s = min(self._max_interval_s, max(MIN_INTERVAL_S, first_s - ticked_mono_s))
        self.until_mono_s = ticked_mono_s + self.interval_s
