"""An incrementally computed index of each enabled schedule's next fire time, partitioned by namespace."""

from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from heapq import merge
from itertools import islice, takewhile
from typing import Final

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules.planned import Need
from fencepost.runner.ids import format_timestamp, occurrence_hash
from fencepost.runner.planning.due_schedules import NextFireTime, is_current, next_fire_time_of
from fencepost.runner.planning.sorted_list import SortedList

# Fire times computed per turn. Each blocks the loop for about 0.1 ms, and a few milliseconds at worst.
MAX_COMPUTED: Final = 50
# Schedules planned in one turn; a plan costs as much as a fire time.
MAX_DUE: Final = 200
MANY_TIMERS: Final = 2_000
"""Beyond this many, a namespace's schedules that fall due together are planned in order of run ID.

Six B-trees are ordered by run ID, so each save then writes a few adjacent pages instead of most of the burst's.
"""
_RANK_BITS: Final = 30  # the most that Python stores in its smallest integer

_Entry = tuple[int, int, str, Need]
"""When to plan a schedule, its rank among those with the same time, its ID, and what its runs need."""


def round_robin[T](groups: Iterable[Iterable[T]]) -> Iterator[T]:
    """Lazily yield one item of each group in turn, until all are exhausted."""
    rotation = deque(map(iter, groups))
    while rotation:
        group = rotation.popleft()
        for item in group:
            rotation.append(group)
            yield item
            break


class _Timers:
    """One namespace's schedules, ordered by when to plan them.

    Attributes:
        by_need: the same entries again, in one list for each need. None is empty.
    """

    def __init__(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self._ordered = SortedList[_Entry]()
        self.by_need: dict[Need, SortedList[_Entry]] = {}
        self._by_id: dict[str, _Entry] = {}

    def __len__(self) -> int:
        return len(self._by_id)

    @property
    def earliest_ms(self) -> int:
        return self._ordered.first[0]

    def set(self, schedule_id: str, need: Need, at_ms: int | None) -> None:
        """Replace a schedule's timer, or remove it if `at_ms` is None. Its need changes only after a removal."""
        old = self._by_id.get(schedule_id)
        if old is not None and old[0] == at_ms:
            return
        if old is not None:
            del self._by_id[schedule_id]
            self._ordered.remove(old)
            self.by_need[need].remove(old)
        if at_ms is not None:
            entry = self._by_id[schedule_id] = (at_ms, self._rank(schedule_id, at_ms), schedule_id, need)
            self._ordered.add(entry)
            self.by_need.setdefault(need, SortedList()).add(entry)
        elif not self.by_need.get(need):
            self.by_need.pop(need, None)

    def _rank(self, schedule_id: str, at_ms: int) -> int:
        if len(self._by_id) < MANY_TIMERS:
            return 0
        return occurrence_hash(self._cluster_id, schedule_id, format_timestamp(at_ms), _RANK_BITS)

    def expiring(self, until_ms: int, need: Need | None = None) -> Iterator[_Entry]:
        """Lazily yield the timers that expire by `until_ms`, earliest first, without removing them."""
        entries = self._ordered if need is None else self.by_need[need]
        return takewhile(lambda entry: entry[0] <= until_ms, entries)


class NextFireTimes:
    """Next fire times, with a queue of those still to compute. Queued schedules are late, never missed.

    A turn's cost depends on the schedules that it reads and, if any is due, on the number of namespaces.

    Attributes:
        known: by schedule ID; each is valid for one definition and watermark.
        listed: all enabled schedules have been queued, as happens in an epoch's first turns.
        listed_until: the last schedule ID that the listing has reached.
        postponed: by namespace, the blocked schedules whose skips are being collected into one batch.
    """

    def __init__(self, cluster_id: str = "") -> None:
        """Start empty, and incomplete until `queue_all` has listed the schedules. `cluster_id` determines run IDs."""
        self._cluster_id = cluster_id
        self._without_catch_up: dict[str, _Timers] = {}
        self.known: dict[str, NextFireTime] = {}
        self.listed, self.listed_until = False, ""
        self.postponed: dict[str, set[str]] = {}
        # Namespaces in `_timers` and `_queues` are in order of service: the least recently served comes first.
        self._timers: OrderedDict[str, _Timers] = OrderedDict()
        self._queues: OrderedDict[str, OrderedDict[str, None]] = OrderedDict()
        self._earliest_ms: int | None = None  # None until it is computed

    @property
    def complete(self) -> bool:
        """Whether every enabled schedule's fire time is known."""
        return self.listed and not self._queues

    @property
    def earliest_ms(self) -> int | None:
        """The earliest time at which a schedule needs planning, or None."""
        if self._earliest_ms is None:
            self._earliest_ms = min((timers.earliest_ms for timers in self._timers.values()), default=None)
        return self._earliest_ms

    def due_namespaces(self, until_ms: int) -> dict[str, int]:
        """Return the namespaces that need planning by `until_ms`, and from when; least recently served first."""
        if (earliest_ms := self.earliest_ms) is None or earliest_ms > until_ms:
            return {}
        return {name: timers.earliest_ms for name, timers in self._timers.items() if timers.earliest_ms <= until_ms}

    def has_due_without_catch_up(self, namespace: str, until_ms: int) -> bool:
        """Return whether a schedule of the namespace that skips its misfires fires by `until_ms`."""
        timers = self._without_catch_up.get(namespace)
        return timers is not None and timers.earliest_ms <= until_ms

    def due_among(self, schedule_ids: Iterable[str], namespaces: Iterable[str], now_ms: int) -> dict[str, list[str]]:
        """Group those of the schedules that are due and in one of `namespaces` by namespace, keeping their order."""
        groups: dict[str, list[str]] = {name: [] for name in namespaces}
        for schedule_id in schedule_ids if groups else ():
            known = self.known.get(schedule_id)
            if (
                known is not None
                and known.namespace in groups
                and known.next_ms is not None
                and known.next_ms <= now_ms
            ):
                groups[known.namespace].append(schedule_id)
        return groups

    def soonest(self, until_ms: int, limit: int, namespaces: Collection[str] | None) -> list[str]:
        """Return up to `limit` schedules in `namespaces` (None for all) due by `until_ms`, earliest first."""
        names = [name for name in self.due_namespaces(until_ms) if namespaces is None or name in namespaces]
        entries = merge(*(self._timers[name].expiring(until_ms) for name in names))
        return [schedule_id for _, _, schedule_id, _ in islice(entries, limit)]

    def queue_all(self, namespaces: Mapping[str, str], *, has_more: bool = False) -> None:
        """Queue a page of enabled schedules (ID to namespace), advance `listed_until`, and set `listed` if last."""
        for schedule_id, namespace in namespaces.items():
            self._enqueue(schedule_id, namespace)
        self.listed, self.listed_until = not has_more, max(namespaces, default="")

    def invalidate(self, schedule_ids: Iterable[str], namespaces: Mapping[str, str] | None = None) -> None:
        """Invalidate changed schedules' fire times and queue them; `namespaces` locates new schedules by ID."""
        for schedule_id in schedule_ids:
            self._enqueue(schedule_id, self._drop(schedule_id) or (namespaces or {}).get(schedule_id, ""))

    def store(self, schedule_id: str, fire_time: NextFireTime) -> None:
        """Store a schedule's next fire time, and move its namespace to the back of the rotation.

        This resets its timer, ends any postponement and removes it from the computation queue.
        """
        self._dequeue(schedule_id, fire_time.namespace)
        self._drop(schedule_id)
        self.known[schedule_id] = fire_time
        self._set_timer(self._timers, schedule_id, fire_time, fire_time.next_ms)
        if not fire_time.catches_up:
            self._set_timer(self._without_catch_up, schedule_id, fire_time, fire_time.next_ms)

    def postpone(self, schedule_id: str, until_ms: int) -> None:
        """Leave a known schedule unplanned until `until_ms` or `resume`, if it fires before then."""
        fire_time = self.known[schedule_id]
        if fire_time.next_ms is not None and fire_time.next_ms < until_ms:
            self.postponed.setdefault(fire_time.namespace, set()).add(schedule_id)
            self._set_timer(self._timers, schedule_id, fire_time, until_ms)

    def resume(self, schedule_id: str) -> None:
        """Make a postponed schedule due at its fire time again. It stays in `postponed` until it is planned."""
        fire_time = self.known.get(schedule_id)
        if fire_time is not None and schedule_id in self.postponed.get(fire_time.namespace, ()):
            self._timers[fire_time.namespace].set(schedule_id, fire_time.need, fire_time.next_ms)
            self._earliest_ms = None

    def schedules_to_read(
        self,
        now_ms: int,
        is_quarantined: Callable[[str], bool] = lambda _: False,
        limit: int = MAX_DUE,
        quotas: Mapping[str, int] | None = None,
    ) -> tuple[str, ...]:
        """Return this turn's schedules: `limit` due ones (at most `MAX_DUE`), then up to `MAX_COMPUTED` queued ones.

        Namespaces take turns in both parts, and each offers its most overdue schedule first.

        Args:
            is_quarantined: whether a schedule is quarantined. Those do not count toward the limit.
            quotas: a further limit on the due schedules of some namespaces.
        """
        names = self.due_namespaces(now_ms)
        if not names and not self._queues:
            return ()
        quota = (quotas or {}).get
        due = round_robin(islice(self._due_in(name, now_ms, is_quarantined), quota(name)) for name in names)
        queued = round_robin(islice(self._queues.values(), MAX_COMPUTED))
        return tuple(dict.fromkeys((*islice(due, min(limit, MAX_DUE)), *islice(queued, MAX_COMPUTED))))

    def due_by_need(
        self, namespace: str, now_ms: int, is_quarantined: Callable[[str], bool]
    ) -> Iterator[tuple[Need, Iterator[str]]]:
        """Yield each need of a namespace's due schedules, with a lazy list of their IDs, most overdue first."""
        for need, entries in self._timers[namespace].by_need.items() if namespace in self._timers else ():
            if entries.first[0] <= now_ms:
                yield need, self._due_in(namespace, now_ms, is_quarantined, need)

    def unplanned_namespaces(
        self, now_ms: int, is_quarantined: Callable[[str], bool], planned: Collection[str]
    ) -> set[str]:
        """Return the namespaces with a due schedule that is neither quarantined (`is_quarantined`) nor in `planned`."""
        return {
            name
            for name in self.due_namespaces(now_ms)
            if any(each not in planned for each in self._due_in(name, now_ms, is_quarantined))
        }

    def compute(self, rows: Iterable[Schedule]) -> list[tuple[str, str]]:
        """Dequeue rows and cache up to `MAX_COMPUTED` fire times; return (schedule ID, error) for unplannable ones.

        A disabled schedule's cached fire time is evicted. Rows beyond the limit stay queued.
        """
        errors: list[tuple[str, str]] = []
        computed = 0
        for row in rows:
            if row.enabled and not self.has_current(row):
                if computed == MAX_COMPUTED:
                    break
                computed += 1
                fire_time = next_fire_time_of(row)
                self.store(row.schedule_id, fire_time)
                if fire_time.error is not None:
                    errors.append((row.schedule_id, fire_time.error))
            elif not row.enabled:
                self._drop(row.schedule_id)
            self._dequeue(row.schedule_id, row.spec.namespace)
        return errors

    def has_current(self, row: Schedule) -> bool:
        """Return whether the fire time of exactly this definition and watermark is known."""
        known = self.known.get(row.schedule_id)
        return known is not None and is_current(known, row)

    def _due_in(
        self, namespace: str, now_ms: int, is_quarantined: Callable[[str], bool], need: Need | None = None
    ) -> Iterator[str]:
        """Yield a namespace's due schedules, most overdue first, except quarantined ones (`is_quarantined`)."""
        return (each for _, _, each, _ in self._timers[namespace].expiring(now_ms, need) if not is_quarantined(each))

    def _set_timer(self, among: dict[str, _Timers], schedule_id: str, known: NextFireTime, at_ms: int | None) -> None:
        """Set or remove a schedule's timer, and move its namespace to the back of the rotation."""
        timers = among.pop(known.namespace, None) or _Timers(self._cluster_id)
        timers.set(schedule_id, known.need, at_ms)
        self._earliest_ms = None
        if timers:
            among[known.namespace] = timers

    def _drop(self, schedule_id: str) -> str | None:
        """Remove a schedule's fire time, timer and postponement; return its namespace, or None if it was unknown."""
        known = self.known.pop(schedule_id, None)
        if known is None:
            return None
        self._set_timer(self._timers, schedule_id, known, None)
        if not known.catches_up:
            self._set_timer(self._without_catch_up, schedule_id, known, None)
        if (postponed := self.postponed.get(known.namespace)) is not None:
            postponed.discard(schedule_id)
            if not postponed:
                del self.postponed[known.namespace]
        return known.namespace

    def _enqueue(self, schedule_id: str, namespace: str) -> None:
        """Queue a schedule for computation. Those of unknown namespace share the queue named ""."""
        self._queues.setdefault(namespace, OrderedDict())[schedule_id] = None

    def _dequeue(self, schedule_id: str, namespace: str) -> None:
        """Remove a schedule from the computation queues, and move its queue to the back of the rotation."""
        for name in (namespace, ""):
            if schedule_id in self._queues.get(name, ()):
                queue = self._queues.pop(name)
                del queue[schedule_id]
                if queue:
                    self._queues[name] = queue
