"""Notices a disk that is too slow for elections, in which each term and vote is synced before it is sent."""

import math
from typing import Final

import structlog

from fencepost.cluster.ports import Clock

MAX_AGE_S: Final = 60.0
"""An idle voter syncs nothing, so its last measurement expires."""
LOG_INTERVAL_S: Final = 60.0

_log = structlog.get_logger("cluster.storage")


class SlowSyncs:
    """Remembers whether the latest sync outlasted the minimum election timeout. It only informs operators."""

    def __init__(self, clock: Clock, raft_min_s: float) -> None:
        self._now_s = clock.mono_s
        self._raft_min_s = raft_min_s
        self._took_s = 0.0
        self._measured_at_s = -math.inf
        self._logged_at_s = -math.inf

    @property
    def latest_ms(self) -> int | None:
        """The duration of the latest sync, if that was slow and recent."""
        if self._took_s < self._raft_min_s or self._now_s() > self._measured_at_s + MAX_AGE_S:
            return None
        return round(self._took_s * 1000)

    def record(self, took_s: float) -> None:
        """Record a finished sync. Warn at the second slow one in a row, since a paused process can explain one."""
        was_slow = self.latest_ms is not None
        now_s = self._now_s()
        self._took_s = took_s
        self._measured_at_s = now_s
        if was_slow and self.latest_ms is not None and now_s >= self._logged_at_s + LOG_INTERVAL_S:
            self._logged_at_s = now_s
            why = (
                f"a sync took {took_s:.1f} s, and elections time out from {self._raft_min_s:g} s (raft_min_s);"
                " reduce the load on the disk of data_dir, or use a faster one"
            )
            _log.warning("disk slow", why=why)
