"""Remembers which stretches of each queue hold only work that cannot start, so that later scans seek past them.

A queue's *gaps* are the rest of it. An entry returns to a gap when its rows change or its wait ends. Gaps are kept for
each *audience*: a value that is equal for all free workers that would pass over the same entries.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import json
import sqlite3
from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from heapq import heappop, heappush
from operator import itemgetter
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.tables.schema import (
    IN_LANE,
    IS_DELIVERY,
    LANE,
    NEXT_IN_LINE,
)
from fencepost.runner.checkpoint.tables.schema_groups import GROUP_ORDER, IN_GROUP_QUEUE

MAX_PASSED_OVER: Final = 200
"""Entries that one turn sets aside. If there are more, the next turn follows at once."""
MIN_PASSED_OVER: Final = 10
"""Entries that each queue may set aside even so, so that a long queue delays no other."""
MIN_KEPT_OF_GROUP: Final = 50
"""A group with fewer entries to set aside is examined afresh, because each turn visits every remembered queue."""
MAX_AUDIENCES: Final = 16
MAX_GAPS: Final = 5_000
MAX_CHANGES: Final = 20_000
MIN_KEPT_MS: Final = 60_000
MAX_KEPT_MS: Final = 3_600_000
KEPT_MS_PER_ENTRY: Final = 100
"""A queue is examined afresh after `MIN_KEPT_MS`, plus this for each entry that was set aside."""

Position = tuple[int, str]
"""An entry's place in its queue: a run's earliest start and ID, or 0 and the key of a schedule or an endpoint."""
FIRST: Final[Position] = (-(1 << 63), "")
LAST: Final[Position] = (1 << 62, "\x7f")
SCHEDULES: Final = -1
ENDPOINTS: Final = -2
GROUPS: Final = -3


class Queue(NamedTuple):
    """Entries that are scanned in order.

    Attributes:
        lane: a `Lane` for runs, or `SCHEDULES` or `ENDPOINTS` for those that have Pending runs, or `GROUPS` for the
            runs of one group.
        subject: the runs' `needs`, `endpoint:NAME`, or the group.
    """

    lane: int
    pool: str
    namespace: str = ""
    subject: str = ""


class Obstacle(NamedTuple):
    """An entry cannot start until its rows or its audience change, or until a time.

    Attributes:
        by_clocks: `until_ms` is a time of the voters' clocks, which are behind cluster time.
    """

    until_ms: int | None = None
    by_clocks: bool = False


@dataclass(slots=True)
class Causes:
    """What the entries that a queue has set aside depend on.

    Attributes:
        needs: the `Run.needs` of runs that the free workers do not accept.
        routed: those of runs that wait for better workers, and so depend on all connected ones.
        workers: the workers for which such runs wait.
        held: the IDs of schedules whose own change can free their runs, such as held ones.
        has_suspects: runs wait for a worker to finish another that was lost twice in a row.
        endpoints: those of a group's deliveries that accept no more.
    """

    needs: set[str] = field(default_factory=set)
    routed: set[str] = field(default_factory=set)
    workers: set[str] = field(default_factory=set)
    held: set[str] = field(default_factory=set)
    has_suspects: bool = False
    endpoints: set[str] = field(default_factory=set)

    def __len__(self) -> int:
        """Count the causes that an audience describes."""
        return len(self.needs) + len(self.routed) + len(self.workers) + self.has_suspects + len(self.endpoints)

    @property
    def key(self) -> Hashable:
        """A value that is equal for equal causes of that kind."""
        return *map(frozenset, (self.needs, self.routed, self.workers, self.endpoints)), self.has_suspects

    def union(self, other: Causes) -> Causes:
        return Causes(**{name: getattr(self, name) | getattr(other, name) for name in self.__dataclass_fields__})


def after(position: Position) -> Position:
    """Return the next possible position. Keys hold no control characters."""
    return position[0], f"{position[1]}\x01"


def endpoint_position(namespace: str, name: str) -> Position:
    return 0, f"{namespace} {name}"


class Gaps:
    """Disjoint ranges of positions, in order. Each includes its start, but not its stop."""

    def __init__(self) -> None:
        self.ranges = [(FIRST, LAST)]

    def first_from(self, position: Position) -> tuple[Position, Position] | None:
        """Return the first range that ends after a position."""
        index = bisect_right(self.ranges, position, key=itemgetter(1))
        return self.ranges[index] if index < len(self.ranges) else None

    def remove(self, start: Position, stop: Position) -> None:
        """Remove a part of one range."""
        index = bisect_right(self.ranges, start, key=itemgetter(1))
        low, high = self.ranges[index]
        assert low <= start < stop <= high, "only what was scanned is set aside"
        self.ranges[index : index + 1] = [each for each in ((low, start), (stop, high)) if each[0] < each[1]]

    def add(self, position: Position) -> bool:
        """Add one position, and return whether it was missing."""
        index = bisect_right(self.ranges, position, key=itemgetter(1))
        if is_missing := index == len(self.ranges) or position < self.ranges[index][0]:
            self.ranges.insert(index, (position, after(position)))
        return is_missing


_Timer = tuple[int, Position, bool]


@dataclass(slots=True)
class _QueueMemory:
    """What is known about one queue.

    Attributes:
        gaps: by audience, the least recently used first.
        timers: heaps of the ends of waits, indexed by `Obstacle.by_clocks`. `timed` has the same items.
        entries: how many were set aside; `returned` counts those that came back.
        gave_up: the latest scan stopped short of the queue's end, because it had set aside too many.
    """

    since_ms: int
    causes: Causes = field(default_factory=Causes)
    gaps: dict[Hashable, Gaps] = field(default_factory=dict)
    timers: tuple[list[_Timer], list[_Timer]] = field(default_factory=lambda: ([], []))
    timed: set[_Timer] = field(default_factory=set)
    entries: int = 0
    returned: int = 0
    gave_up: bool = False

    def record(self, position: Position, obstacle: Obstacle) -> None:
        self.entries += 1
        if (
            obstacle.until_ms is not None
            and (timer := (obstacle.until_ms, position, obstacle.by_clocks)) not in self.timed
        ):
            self.timed.add(timer)
            heappush(self.timers[obstacle.by_clocks], timer)

    def restore(self, position: Position) -> None:
        """Return an entry to the gaps of every audience."""
        self.returned += sum(gaps.add(position) for gaps in self.gaps.values()) > 0
        if any(len(gaps.ranges) > MAX_GAPS for gaps in self.gaps.values()):
            self.gaps = {key: gaps for key, gaps in self.gaps.items() if len(gaps.ranges) <= MAX_GAPS}

    def end_waits(self, now_ms: int, clocks_ms: int) -> None:
        for timers, reached_ms in zip(self.timers, (now_ms, clocks_ms), strict=True):
            while timers and timers[0][0] <= reached_ms:
                self.timed.remove(timer := heappop(timers))
                self.restore(timer[1])

    def keep(self, audience: Hashable, gaps: Gaps) -> None:
        self.gaps = {key: each for key, each in self.gaps.items() if each is not gaps and key != audience}
        self.gaps[audience] = gaps
        if len(self.gaps) > MAX_AUDIENCES:
            del self.gaps[next(iter(self.gaps))]

    def is_worthwhile(self, now_ms: int) -> bool:
        """Whether keeping the gaps current is cheaper than passing over their entries again."""
        is_recent = now_ms < self.since_ms + min(MIN_KEPT_MS + self.entries * KEPT_MS_PER_ENTRY, MAX_KEPT_MS)
        return is_recent and self.returned <= 2 * self.entries


CHANGED_RUNS: Final = "json_each(:runs) AS changed CROSS JOIN runs ON runs.run_id = changed.value"
NEXT_OF_CHANGED: Final = f"""
    (SELECT value AS id FROM json_each(:schedules) UNION ALL SELECT schedule_id FROM {CHANGED_RUNS} WHERE NOT apart) AS changed
    CROSS JOIN schedules ON schedules.schedule_id = changed.id CROSS JOIN runs ON runs.run_id = {NEXT_IN_LINE}"""
"""SQL after `FROM`: the runs that are next in line in the changed schedules, and in those of the changed runs."""
_CHANGED_ENTRIES: Final = f"""
    SELECT {LANE}, pool, namespace, IFNULL('endpoint:' || endpoint, IFNULL(needs, '')), not_before_ms, run_id
    FROM {CHANGED_RUNS} WHERE {IN_LANE}
    UNION ALL SELECT {ENDPOINTS}, '', namespace, endpoint, 0, '' FROM {CHANGED_RUNS} WHERE {IS_DELIVERY}
    UNION ALL SELECT {SCHEDULES}, runs.pool, runs.namespace, '', 0, runs.schedule_id
    FROM {NEXT_OF_CHANGED} WHERE runs.state = 'Pending'"""
_GROUP_ENTRY: Final = f"SELECT {GROUPS}, runs.pool, runs.namespace, group_name, not_before_ms, {GROUP_ORDER}"
_WITH_ENTRIES_OF_GROUPS: Final = f"""{_CHANGED_ENTRIES}
    UNION ALL {_GROUP_ENTRY} FROM {CHANGED_RUNS} WHERE {IN_GROUP_QUEUE}
    UNION ALL {_GROUP_ENTRY} FROM {NEXT_OF_CHANGED} WHERE {IN_GROUP_QUEUE}"""


class SetAside:
    """The gaps of all queues that hold work that cannot start. It must learn of every change to the checkpoint.

    Attributes:
        is_behind: a scan since the last `refresh` gave up, so ready work may lie further on.
    """

    def __init__(self) -> None:
        self._queues: dict[Queue, _QueueMemory] = {}
        self._changed: set[str] = set()
        self._now_ms, self._allowance = 0, MAX_PASSED_OVER
        self.is_behind = False

    def record_changes(self, keys: Iterable[str]) -> None:
        """Note an operation's `OpResult.changed`. A change of the head, such as a rewind, may affect any row."""
        if self._queues:
            self._changed.update(keys)
            if len(self._changed) > MAX_CHANGES or "head" in self._changed:
                self._queues.clear()

    def refresh(self, db: sqlite3.Connection, now_ms: int, clocks_ms: int | None = None) -> None:
        """Begin a turn: return the entries that have changed or whose wait has ended.

        Args:
            clocks_ms: the median clock, if it is behind `now_ms`.
        """
        self._now_ms, self._allowance, self.is_behind = now_ms, MAX_PASSED_OVER, False
        self._queues = {queue: memory for queue, memory in self._queues.items() if memory.is_worthwhile(now_ms)}
        for memory in self._queues.values():
            if memory.timed:
                memory.end_waits(now_ms, LAST[0] if clocks_ms is None else clocks_ms)
        if self._queues and self._changed:
            self._restore_changed(db)
        self._changed.clear()

    def scan[T](
        self,
        queue: Queue,
        examine: Callable[[Position, Position, Causes], Iterable[tuple[Position, T | Obstacle]]],
        audience_of: Callable[[Causes], Hashable],
        start: Position = FIRST,
        stop: Position = LAST,
    ) -> Iterator[tuple[Position, T]]:
        """Yield the entries from `start` until `stop` that meet no obstacle, and set the others aside.

        Args:
            examine: yields each entry of a range or its obstacle, in order, and adds to the causes.
        """
        memory = self._queues.get(queue) or _QueueMemory(self._now_ms)
        gaps, known, memory.gave_up = Gaps(), len(memory.causes), False
        if memory.gaps and (audience := audience_of(memory.causes)) in memory.gaps:
            gaps = memory.gaps[audience] = memory.gaps.pop(audience)
        allowance = max(self._allowance, MIN_PASSED_OVER)
        while (gap := gaps.first_from(start)) is not None and (start := max(gap[0], start)) < stop:
            end = min(gap[1], stop)
            for position, entry in examine(start, end, memory.causes):
                if isinstance(entry, Obstacle):
                    gaps.remove(start, after(position))
                    if len(memory.causes) != known or gaps not in memory.gaps.values():
                        known = len(memory.causes)
                        self._queues.setdefault(queue, memory).keep(audience_of(memory.causes), gaps)
                    memory.record(position, entry)
                    self._allowance -= 1
                    if not (allowance := allowance - 1):
                        self.is_behind = memory.gave_up = True
                        return
                else:
                    yield position, entry
                start = after(position)
            if start < end == gap[1] and gap != (FIRST, LAST):  # a queue without obstacles needs no memory
                gaps.remove(start, end)
            start = end

    def take_obstacles(self, queue: Queue, clocks_ms: int) -> tuple[Causes, int | None] | None:
        """After a group's scan, return what it has set aside for, and the time until the first wait ends.

        Returns None if the scan gave up. `clocks_ms` is the median clock.
        """
        if (memory := self._queues.get(queue)) is None:
            return Causes(), None
        if memory.gave_up:
            return None
        if memory.entries < MIN_KEPT_OF_GROUP:
            del self._queues[queue]
        heaps = zip(memory.timers, (self._now_ms, clocks_ms), strict=True)
        return memory.causes, min((timers[0][0] - now_ms for timers, now_ms in heaps if timers), default=None)

    def _restore_changed(self, db: sqlite3.Connection) -> None:
        changed: dict[str, list[str]] = {"run": [], "schedule": []}
        for kind, _, key in (each.partition(":") for each in self._changed):
            changed.setdefault(kind, []).append(key)
        self._queues = {
            queue: memory
            for queue, memory in self._queues.items()
            if memory.causes.held.isdisjoint(changed["schedule"])
            and not (queue.lane == ENDPOINTS and "endpoint" in changed)
        }
        if not (changed["run"] or changed["schedule"]):
            return
        of_endpoints = [memory for queue, memory in self._queues.items() if queue.lane == ENDPOINTS]
        values = {"runs": json.dumps(changed["run"]), "schedules": json.dumps(changed["schedule"])}
        query = _WITH_ENTRIES_OF_GROUPS if any(queue.lane == GROUPS for queue in self._queues) else _CHANGED_ENTRIES
        for lane, pool, namespace, subject, at_ms, key in set(db.execute(query, values)):
            if lane == ENDPOINTS:  # its limit and circuit breaker apply to all pools
                for each in of_endpoints:
                    each.restore(endpoint_position(namespace, subject))
            elif (memory := self._queues.get(Queue(lane, pool, namespace, subject))) is not None:
                memory.restore((at_ms, key))
