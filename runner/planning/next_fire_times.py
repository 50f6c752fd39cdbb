"""An incrementally computed index of each enabled schedule's next fire time."""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from itertools import count, islice
from typing import Final

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.due_schedules import NextFireTime, is_current, next_fire_time_of

# Fire times computed per turn. Each blocks the loop for about 0.1 ms, and a few milliseconds at worst.
MAX_COMPUTED: Final = 50
# Schedules planned in one turn, those due longest first; a plan costs as much as a fire time.
MAX_DUE: Final = 200
# Stale entries leave the heap when they reach its top, or all at once when they outnumber the valid ones by so many.
SPARE: Final = 1_000


_Entry = tuple[int, str, int, NextFireTime]
"""A heap entry: time, schedule ID, a unique tie-breaker, and the fire time."""


@dataclass(slots=True, eq=False)
class NextFireTimes:
    """A heap of next fire times, with a queue of those still to compute. Queued schedules are late, never missed.

    A turn's cost depends on the due and queued schedules, not on the total.

    Attributes:
        known: by schedule ID; each is valid for one definition and watermark.
        listed: all enabled schedules have been queued, as happens in an epoch's first turn.
    """

    known: dict[str, NextFireTime] = field(default_factory=dict)
    listed: bool = False
    _queue: OrderedDict[str, None] = field(default_factory=OrderedDict)  # awaiting computation, oldest first
    _heap: list[_Entry] = field(default_factory=list)
    _serials: "count[int]" = field(default_factory=count)

    @property
    def complete(self) -> bool:
        """Whether every enabled schedule's fire time is known."""
        return self.listed and not self._queue

    @property
    def earliest_ms(self) -> int | None:
        """The earliest known fire time, or None."""
        while self._heap and not self._is_valid(self._heap[0]):
            heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def soonest(self, until_ms: int, most: int) -> list[str]:
        """Return up to `most` schedules that fire by `until_ms`, earliest first, without scanning the others."""
        reached: list[_Entry] = []
        while len(reached) < most and (next_ms := self.earliest_ms) is not None and next_ms <= until_ms:
            reached.append(heappop(self._heap))
        for entry in reached:
            heappush(self._heap, entry)
        return [schedule_id for _, schedule_id, _, _ in reached]

    def queue_all(self, schedule_ids: Iterable[str]) -> None:
        """Queue all enabled schedules for computation in later turns."""
        self._queue.update(dict.fromkeys(schedule_ids))
        self.listed = True

    def forget(self, schedule_ids: Iterable[str]) -> None:
        """Invalidate changed schedules' fire times and queue them for recomputation."""
        for schedule_id in schedule_ids:
            self.known.pop(schedule_id, None)
            self._queue[schedule_id] = None

    def reach(self, schedule_id: str, fire_time: NextFireTime) -> None:
        """Store a schedule's next fire time after its plan has committed."""
        self._queue.pop(schedule_id, None)
        self._store(schedule_id, fire_time)

    def wanted(self, now_ms: int, is_aside: Callable[[str], bool] = lambda _: False) -> tuple[str, ...]:
        """Return the schedules to read in this turn: the most overdue, then the first queued.

        Args:
            is_aside: whether a schedule is quarantined. Those do not count toward the limit.
        """
        in_line = tuple(islice(self._queue, MAX_COMPUTED))
        reached: list[_Entry] = []
        found: list[str] = []
        while len(found) < MAX_DUE and (next_ms := self.earliest_ms) is not None and next_ms <= now_ms:
            reached.append(heappop(self._heap))
            if not is_aside(reached[-1][1]):
                found.append(reached[-1][1])
        for entry in reached:
            heappush(self._heap, entry)  # it stays valid until its plan commits
        return (*found, *in_line)

    def take(self, rows: Iterable[Schedule]) -> list[tuple[str, str]]:
        """Dequeue rows and cache up to `MAX_COMPUTED` fire times; return (schedule ID, error) for unplannable ones."""
        faults: list[tuple[str, str]] = []
        reckoned = 0
        for row in rows:
            if row.enabled and not self.knows(row):
                if reckoned == MAX_COMPUTED:
                    break
                reckoned += 1
                fire_time = next_fire_time_of(row)
                self._store(row.schedule_id, fire_time)
                if fire_time.fault is not None:
                    faults.append((row.schedule_id, fire_time.fault))
            elif not row.enabled:
                self.known.pop(row.schedule_id, None)
            self._queue.pop(row.schedule_id, None)
        return faults

    def knows(self, row: Schedule) -> bool:
        """Return whether the fire time of exactly this definition and watermark is known."""
        known = self.known.get(row.schedule_id)
        return known is not None and is_current(known, row)

    def _store(self, schedule_id: str, fire_time: NextFireTime) -> None:
        """Cache the fire time and queue it if there is one, compacting the heap when stale entries dominate."""
        self.known[schedule_id] = fire_time
        if fire_time.next_ms is None:
            return
        heappush(self._heap, (fire_time.next_ms, schedule_id, next(self._serials), fire_time))
        if len(self._heap) > 2 * len(self.known) + SPARE:
            self._heap = [entry for entry in self._heap if self._is_valid(entry)]
            heapify(self._heap)

    def _is_valid(self, entry: _Entry) -> bool:
        _, schedule_id, _, fire_time = entry
        return self.known.get(schedule_id) is fire_time
