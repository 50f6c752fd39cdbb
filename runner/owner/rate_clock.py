"""The clock by which permits leave a rate's window.

It advances with the owner's monotonic clock, and a new owner continues from its stored value. It therefore never runs
ahead of real time, whatever the wall clocks do. It stands still while there is no owner.
"""

import sqlite3
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, CountedPermit, ExpiredPermits, ForgetPermits
from fencepost.runner.checkpoint.records import Head
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import permits
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.owner.trusted_time import TimeEstimate
from fencepost.runner.schedule_spec import Throttle

FORGET_EVERY_MS: Final = 1_000
STORE_EVERY_MS: Final = 60_000
"""While any permit counts, a failover sets the clock back by at most this."""
MAX_FORGOTTEN: Final = 5_000


@dataclass(slots=True, eq=False)
class RateClock:
    """One owner's rate clock.

    Attributes:
        now_ms: as of the current turn.
        restored_ms: when the latest restore was, by this clock.
    """

    now_ms: int = 0
    restored_ms: int | None = None
    _origin_s: float | None = None
    _forget_ms: int = 0

    def advance(self, first_head: Head, time: TimeEstimate) -> None:
        """Begin a turn. `first_head` is the head from which this owner took over."""
        stored_ms = first_head.rate_clock_ms or 0
        if self._origin_s is None:
            self._origin_s = time.mono_s
            if first_head.restored_ms is not None:
                self.restored_ms = stored_ms - (time.now_ms - first_head.restored_ms)
        self.now_ms = stored_ms + round((time.mono_s - self._origin_s) * 1000)

    def throttles(self, db: sqlite3.Connection) -> Throttles:
        return Throttles(db, queries.pool_throttles(db), self.now_ms, self.restored_ms)

    def counted(self, op: AdmitOp, by_pool: Mapping[str, Throttle]) -> AdmitOp:
        """Return a permit request with the rates that it counts toward."""
        throttle = by_pool.get(op.binding.authority)
        if throttle is None or not (throttle.rate or throttle.group_rate) or op.binding.is_notification:
            return op
        return replace(op, counted=CountedPermit(self.now_ms, bool(throttle.rate), bool(throttle.group_rate)))

    def forgetting(self, db: sqlite3.Connection, head: Head, by_pool: Mapping[str, Throttle]) -> ForgetPermits | None:
        """Return the operation that deletes expired permits and stores the clock, if one is due."""
        if self.now_ms < self._forget_ms:
            return None
        self._forget_ms = self.now_ms + FORGET_EVERY_MS
        if not permits.has_any(db):
            return None
        expired = tuple(self._expired(db, by_pool))
        is_due = expired or self.now_ms >= (head.rate_clock_ms or 0) + STORE_EVERY_MS
        return ForgetPermits(self.now_ms, expired, MAX_FORGOTTEN) if is_due else None

    def _expired(self, db: sqlite3.Connection, by_pool: Mapping[str, Throttle]) -> Iterator[ExpiredPermits]:
        for pool in queries.pool_limits(db):
            throttle = by_pool.get(pool, Throttle())
            for of_groups, rate in ((False, throttle.rate), (True, throttle.group_rate)):
                until_ms = self.now_ms - (0 if rate is None else rate.window_ms)
                if permits.has_until(db, pool, until_ms, of_groups=of_groups):
                    yield ExpiredPermits(pool, of_groups, until_ms)
