"""Computes how many more attempts a pool's `rate` and `per_group` allow (runner/owner/DESIGN.md, Groups and rates)."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections import Counter
from collections.abc import Container, Mapping
from typing import Final, Literal, NamedTuple, Self

from fencepost.models.rates import Rate
from fencepost.runner.checkpoint.limits import NO_POOL_LIMIT
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import grouped, permits
from fencepost.runner.checkpoint.tables.runs.grouped import GroupKey
from fencepost.runner.checkpoint.tables.schema import HOLDING
from fencepost.runner.schedule_spec import Throttle

_CLAIMED: Final = f"""
    SELECT (SELECT namespace || '/' || group_name FROM runs WHERE runs.run_id = attempts.run_id)
    FROM attempts INDEXED BY attempts_claimed WHERE authority = ? AND exempt IS NULL AND {HOLDING} AND state = 'Claimed'"""

MAX_COMPARED: Final = 1_000
"""A group with room for more attempts than this counts as holding none of its runs back."""

Limit = Literal["group_full", "group_rate", "pool_rate"]


class Room(NamedTuple):
    """How many more attempts may be claimed now.

    Attributes:
        limit: what allows no more than that; None if nothing limits them.
        opens_ms: if a rate allows none, the earliest time of the rate clock at which it allows one without a change.
        is_restored: that rate allows none because a restore may have lost permits.
    """

    free: int
    limit: Limit | None = None
    opens_ms: int | None = None
    is_restored: bool = False


UNLIMITED: Final = Room(NO_POOL_LIMIT)


class Throttles:
    """The limits of all pools at one revision, and at one time of the rate clock."""

    def __init__(
        self, db: sqlite3.Connection, by_pool: Mapping[str, Throttle], clock_ms: int, restored_ms: int | None
    ) -> None:
        """`restored_ms` is the time of the latest restore, by the same clock."""
        self.by_pool, self.clock_ms = by_pool, clock_ms
        self._db, self._restored_ms = db, restored_ms
        self._claims: dict[str, Counter[str]] = {}
        self._allowed: dict[tuple[str, str, str | None], Container[str] | None] = {}

    @classmethod
    def as_stored(cls, db: sqlite3.Connection) -> Self:
        """Return them by the stored clock, which can be a second behind. That explains waits, but decides no claim."""
        head = queries.head(db)
        clock_ms = head.rate_clock_ms or 0
        restored_ms = None if head.restored_ms is None else clock_ms - (head.now_ms - head.restored_ms)
        return cls(db, queries.pool_throttles(db), clock_ms, restored_ms)

    def of_pool(self, pool: str) -> Room:
        throttle = self.by_pool.get(pool)
        if throttle is None or throttle.rate is None:
            return UNLIMITED
        return self._within_rate(throttle.rate, pool, permits.WHOLE_POOL, "pool_rate")

    def of_group(self, group: GroupKey) -> Room:
        pool, namespace, name = group
        throttle, room = self.by_pool.get(pool), UNLIMITED
        if throttle is None:
            return room
        if throttle.group_limit is not None:
            room = Room(throttle.group_limit - grouped.count_holders(self._db, group), "group_full")
        if throttle.group_rate is not None and room.free > 0:
            by_rate = self._within_rate(
                throttle.group_rate, pool, permits.subject_of_group(namespace, name), "group_rate"
            )
            return by_rate if by_rate.free < room.free else room
        return room

    def is_full(self, group: GroupKey) -> bool:
        """Return whether a group's runs hold all the slots that its pool gives it."""
        throttle = self.by_pool.get(group[0])
        limit = None if throttle is None else throttle.group_limit
        return limit is not None and grouped.count_holders(self._db, group) >= limit

    def exhausted(self, pool: str, namespace: str, group: str | None) -> Room | None:
        """Return a limit that allows this work no claim now; None if there is none."""
        rooms = (UNLIMITED if group is None else self.of_group((pool, namespace, group)), self.of_pool(pool))
        return next((room for room in rooms if room.free <= 0), None)

    def holds_back(self, run_id: str, pool: str, namespace: str, group: str | None) -> bool:
        """Return whether a limit is exhausted, or older runs of the run's group will exhaust one."""
        if (key := (pool, namespace, group)) not in self._allowed:
            self._allowed[key] = self._allowed_runs(*key)
        allowed = self._allowed[key]
        return allowed is not None and run_id not in allowed

    def _allowed_runs(self, pool: str, namespace: str, group: str | None) -> Container[str] | None:
        """Return the IDs of the Pending runs for which there is room; None for all."""
        if self.of_pool(pool).free <= 0:
            return ()
        if group is None or (free := self.of_group((pool, namespace, group)).free) > MAX_COMPARED:
            return None
        return frozenset(grouped.oldest_waiting(self._db, (pool, namespace, group), max(free, 0)))

    def _within_rate(self, rate: Rate, pool: str, subject: str, limit: Limit) -> Room:
        if self._restored_ms is not None and self.clock_ms < self._restored_ms + rate.window_ms:
            return Room(0, limit, self._restored_ms + rate.window_ms, is_restored=True)
        used = permits.window(self._db, pool, subject, self.clock_ms - rate.window_ms) or permits.Window(
            0, self.clock_ms
        )
        # A claim can get its permit at any later time, so it counts in every window until then.
        free = rate.count - used.permits - self._claims_in(pool)[subject]
        return Room(free, limit, None if free > 0 else used.first_ms + rate.window_ms)

    def _claims_in(self, pool: str) -> Counter[str]:
        """Count the attempts that await their permit, by subject."""
        if pool not in self._claims:
            subjects = [subject for (subject,) in self._db.execute(_CLAIMED, (pool,))]
            self._claims[pool] = Counter(filter(None, subjects))
            self._claims[pool][permits.WHOLE_POOL] = len(subjects)
        return self._claims[pool]
