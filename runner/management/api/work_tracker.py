"""Keeps the conditions of single schedules and tasks from one check to the next.

Every schedule can be in trouble at once, and reading them all takes far longer than a check may. So cheap *searches*
list the work that may have a condition, and a check *examines* only the work whose entry is new, has changed or has
gone, and a fixed number of the rest in turn. With few problems, that is all of them in every check.

Only an examination removes a condition. A search spans many reads, and can miss work that is renamed meanwhile.
"""

import heapq
import sqlite3
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import islice
from typing import Final

from fencepost.conditions.definition import Condition
from fencepost.models.conditions import PausedForm
from fencepost.runner.checkpoint.tables import busy_schedules, outstanding, queries, slices
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api import late, schedule_problems
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.api.work_conditions import (
    LATE,
    OUTSTANDING,
    PAUSE_OVERDUE,
    UNHEALTHY,
    WorkReader,
    work_id,
)
from fencepost.runner.owner.problems import paging_facts

SEARCH_SLICES_PER_CHECK: Final = 30
"""On average, for each search. After one that took more, it rests for so many checks as to make that up."""
RECHECKED: Final = 200
"""Per check, both of the work that calls for a page and of the work that may come to."""
SAMPLED: Final = 50
"""Busy schedules that a check examines while the search for late work rests or is still running."""
SLICES_PER_ROUND: Final = 16
"""Enough for a search of a small site, which must put work in order before it is examined."""
READS_PER_ROUND: Final = 10
WORK_PER_READ: Final = 5
"""A schedule with a long backfill takes milliseconds."""
_RECHECK_LANE: Final = "*"
_LISTED: Final = "listed"
"""The entry of a search that shows only that work is a suspect."""

Read = Callable[[sqlite3.Connection], None]


class _Queue:
    """The work that awaits an examination. Its lanes take turns, so that one namespace's outage delays no other.

    Each owner has another order within a lane. In a fixed one, a series of short-lived owners would never reach the end.
    """

    def __init__(self, epoch: int) -> None:
        self._epoch = epoch
        self._lanes = OrderedDict[str, list[tuple[bytes, str]]]()
        self._queued = set[str]()

    def __bool__(self) -> bool:
        return bool(self._queued)

    def add(self, work: str, lane: str) -> None:
        if work not in self._queued:
            self._queued.add(work)
            rank = blake2b(f"{self._epoch} {work}".encode(), digest_size=8).digest()
            heapq.heappush(self._lanes.setdefault(lane, []), (rank, work))

    def pop(self) -> str:
        name, lane = self._lanes.popitem(last=False)
        _, work = heapq.heappop(lane)
        if lane:
            self._lanes[name] = lane
        self._queued.remove(work)
        return work


@dataclass(slots=True)
class _Search:
    """The search for one condition, and the findings of that condition.

    Attributes:
        entries: by `work_id`, in the order in which pages name them. A value changes if the condition may have. It is
            None for work that only an examination has found, or that awaits one because the search no longer lists it.
        seen: the work that the running search has listed.
        slice_count: of the running search.
        rest: the checks until it starts again.
    """

    entries: dict[str, object] = field(default_factory=dict)
    conditions: dict[str, tuple[Condition, ...]] = field(default_factory=dict)
    running: Sliced[None] | None = None
    seen: set[str] = field(default_factory=set)
    slice_count: int = 0
    rest: int = 0
    has_finished: bool = False

    def read_slice(self, db: sqlite3.Connection) -> None:
        assert self.running is not None, "only a running search is read"
        self.slice_count += 1
        if slices.advance(self.running, db) is not None:
            self.running, self.has_finished = None, True
            self.rest = self.slice_count // SEARCH_SLICES_PER_CHECK


class WorkTracker:
    """One owner's knowledge of the conditions of single schedules and tasks.

    Attributes:
        changes: counts the examinations that found something new for `paging_facts`.
    """

    def __init__(self, management: Management, epoch: int) -> None:
        self.changes = 0
        self._management = management
        self._searches = {name: _Search() for name in (OUTSTANDING, LATE, UNHEALTHY, PAUSE_OVERDUE)}
        self._queue = _Queue(epoch)
        # In the order of their last examination. Time alone can make the `watched` work call for a page.
        self._paging, self._watched = OrderedDict[str, None](), OrderedDict[str, None]()
        self._sampled_until = ""
        self._needs_sample = False
        self._finds_late_work = False
        self._has_seen_all = False

    def __len__(self) -> int:
        """Return the number of schedules and tasks that have a condition, or are suspected of one."""
        return len(self._paging) + len(self._watched)

    @property
    def undecided(self) -> Collection[str]:
        """The conditions whose absence proves nothing, because some work has never been examined."""
        return () if self._has_seen_all else self._searches.keys()

    def conditions(self) -> Iterator[Condition]:
        for search in self._searches.values():
            for work in search.entries:
                yield from search.conditions.get(work, ())

    def rounds(self, reader: WorkReader) -> Iterator[Iterator[Read]]:
        """Yield the reads of one check, in rounds of a bounded size. The next check does what the caller leaves undone."""
        self._begin_check(reader)
        searches = self._searches.values()
        while self._queue or any(each.running for each in searches):
            yield self._round(reader)
        self._has_seen_all = self._has_seen_all or all(each.has_finished for each in searches)

    def forget(self) -> Iterator[None]:
        """Free the conditions in steps. Dropping the tracker would free them all in one."""
        for search in self._searches.values():
            while search.entries:
                work, _ = search.entries.popitem()
                search.conditions.pop(work, None)
                yield

    def _begin_check(self, reader: WorkReader) -> None:
        if reader.finds_late_work != self._finds_late_work:  # what the last search found says nothing now
            self._finds_late_work, self._has_seen_all = reader.finds_late_work, False
            of_late = self._searches[LATE]
            self._searches[LATE] = _Search(dict.fromkeys(of_late.entries), of_late.conditions)
        for name, search in self._searches.items():
            if search.rest:
                search.rest -= 1
            elif search.running is None:
                search.running, search.slice_count = self._search(name, reader), 0
                slices.advance(search.running, None)
        for turn in (self._paging, self._watched):
            for work in islice(turn, RECHECKED):
                self._queue.add(work, _RECHECK_LANE)
        self._needs_sample = reader.finds_late_work and self._searches[LATE].slice_count >= SEARCH_SLICES_PER_CHECK

    def _round(self, reader: WorkReader) -> Iterator[Read]:
        if self._needs_sample:
            yield self._sample_busy_schedules
        for search in self._searches.values():
            for _ in range(SLICES_PER_ROUND):
                if search.running is not None:
                    yield search.read_slice
        for _ in range(READS_PER_ROUND):
            if self._queue:
                yield lambda db: self._examine_next(db, reader)

    def _sample_busy_schedules(self, db: sqlite3.Connection) -> None:
        """Queue a few schedules with unfinished runs. If very many become late together, these show it at once."""
        ids = busy_schedules.ids_after(db, self._sampled_until, SAMPLED)
        self._needs_sample, self._sampled_until = False, ids[-1] if ids else ""
        for schedule_id in ids:
            self._queue.add(schedule_id, _RECHECK_LANE)

    def _search(self, name: str, reader: WorkReader) -> Sliced[None]:
        """List the work that may have a condition, and queue whatever differs from the last search."""
        search = self._searches[name]
        yield
        if name == OUTSTANDING:
            yield from self._list_outstanding(search)
        elif name == LATE and reader.finds_late_work:
            yield from self._list_late(search, reader.now_ms)
        elif name == UNHEALTHY:
            yield from self._list_unhealthy(search, reader.now_ms)
        elif name == PAUSE_OVERDUE:
            yield from self._list_paused(search, reader)
        for batch in slices.batches(list(search.entries), slices.INDEX_SLICE_ROWS):
            for work in batch:
                if work not in search.seen and work in search.entries:
                    search.entries[work] = None
                    self._queue.add(work, _RECHECK_LANE)
            search.seen.difference_update(batch)
            yield

    def _list_outstanding(self, search: _Search) -> Sliced[None]:
        after = ("", "")
        while True:
            db = yield
            rows = outstanding.versions_after(db, after, slices.INDEX_SLICE_ROWS)
            for namespace, work, version in rows:
                self._note(search, work_id(namespace, work), namespace, version)
            if len(rows) < slices.INDEX_SLICE_ROWS:
                return
            after = rows[-1][:2]

    def _list_late(self, search: _Search, now_ms: int) -> Sliced[None]:
        suspects = yield from late.scan_suspects(self._management, None, now_ms)
        for batch in slices.batches(suspects, slices.INDEX_SLICE_ROWS):
            for namespace, work in batch:
                self._note(search, work_id(namespace, work), namespace)
            yield

    def _list_unhealthy(self, search: _Search, now_ms: int) -> Sliced[None]:
        suspects = yield from schedule_problems.scan_suspects(None, now_ms)
        for batch in slices.batches(suspects, slices.INDEX_SLICE_ROWS):
            for schedule_id in batch:
                self._note(search, schedule_id, "")
            yield

    def _list_paused(self, search: _Search, reader: WorkReader) -> Sliced[None]:
        pauses = yield from schedule_problems.scan_paused(None, reader.now_ms, reader.status.cluster_version)
        for batch in slices.batches(pauses, slices.INDEX_SLICE_ROWS):
            for pause in batch:
                if pause.schedule_id is not None and (pause.has_expect or pause.stops):
                    self._note(search, pause.schedule_id, pause.name.partition("/")[0], pause)
            yield

    def _note(self, search: _Search, work: str, namespace: str, entry: object = _LISTED) -> None:
        search.seen.add(work)
        if search.entries.get(work) != entry:
            search.entries[work] = entry
            # Tasks have a lane of their own, because conditions of the status are symptoms of theirs.
            self._queue.add(work, f"{namespace}/" if "/" in work else namespace)

    def _examine_next(self, db: sqlite3.Connection, reader: WorkReader) -> None:
        for _ in range(WORK_PER_READ):
            if self._queue:
                self._examine(db, reader, self._queue.pop())

    def _examine(self, db: sqlite3.Connection, reader: WorkReader, work: str) -> None:
        pause = self._searches[PAUSE_OVERDUE].entries.get(work)
        found = reader.conditions(db, work, pause if isinstance(pause, PausedForm) else None)
        is_suspected = False
        for name, search in self._searches.items():
            self._store(search, work, tuple(each for each in found if each.name == name))
            is_suspected |= work in search.entries and work not in search.conditions
        self._paging.pop(work, None)
        self._watched.pop(work, None)
        if is_suspected or any(each.finding.may_heal for each in found):
            self._watched[work] = None
        elif found:
            self._paging[work] = None
        # A dependant would page at once if its cause were still in the queue.
        for finding in (each.finding for each in found):
            upstream = finding.upstream and queries.schedule_named(db, finding.namespace, finding.upstream)
            if upstream and upstream.schedule_id not in self._paging and upstream.schedule_id not in self._watched:
                self._examine(db, reader, upstream.schedule_id)

    def _store(self, search: _Search, work: str, found: tuple[Condition, ...]) -> None:
        if list(map(paging_facts, found)) != list(map(paging_facts, search.conditions.get(work, ()))):
            self.changes += 1
        if not found:
            search.conditions.pop(work, None)
            if search.entries.get(work) is None:
                search.entries.pop(work, None)
            return
        if work not in search.entries:
            search.entries[work] = None
            if found[0].name == LATE:  # a sample has found it, so there may be many more
                search.rest = 0
        search.conditions[work] = found
