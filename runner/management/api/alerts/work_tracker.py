"""Keeps the conditions of single schedules and tasks from one check to the next.

Every schedule can be in trouble at once, and reading them all takes far longer than a check may. So the cheap searches
of `work_account.py` list the work that may have a condition, and a check *examines* only the work whose entry is new, has changed or has
gone, and a fixed number of the rest in turn. With few problems, that is all of them in every check.

After its first pass, a search reads a fixed number of slices in each check, and reports what it finds part by part.

Only an examination removes a condition. A search spans many reads, and can miss work that is renamed meanwhile.

Once very many schedules of a namespace have the same condition, a page is certain, and the rest of them are a *backlog*.
A check examines a fixed number of those. The results are *held* and then released together, because each release costs
a comparison and a page. A few suspects that appear by themselves are another incident, and pass the backlog.
"""

import sqlite3
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from fencepost.conditions import failing, late, outstanding
from fencepost.conditions.definition import Condition
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.alerts.work_conditions import WorkReader, work_id
from fencepost.runner.management.api.alerts.work_queue import Lane, WorkQueue
from fencepost.runner.management.api.status.work_account import PAUSE_OVERDUE, SUSPECTED, Section, Suspect
from fencepost.runner.owner.problems import paging_facts

SEARCH_SLICES_PER_CHECK: Final = 30
"""For each search, after its first pass."""
RECHECKED: Final = 200
"""Per check, both of the work that calls for a page and of the work that may come to."""
OUTAGE_SIZE: Final = 2_000
"""Once so many schedules of a lane call for a page, the rest of that lane are a backlog."""
BACKLOG_PER_CHECK: Final = 150
"""For all backlogs together. An examination takes about a millisecond, so this is 1.5% of a core."""
HELD_CHECKS: Final = 90
"""The results of a long backlog are released this often."""
MAX_PASSING: Final = 50
"""If a check lists at most so many new suspects for a backlog, they do not wait in it."""
SLICES_PER_ROUND: Final = 16
"""Enough for a search of a small site, which must put work in order before it is examined."""
READS_PER_ROUND: Final = 10
WORK_PER_READ: Final = 5
"""A schedule with a long backfill takes milliseconds."""
_ORDER_OF_PAGES: Final = (failing.JOBS, outstanding.NAME, late.NAME, failing.SCHEDULE, PAUSE_OVERDUE)
"""The sections of the account."""
_RECHECK_LANE: Final[Lane] = ("", "")
_PASSING_LANE: Final[Lane] = ("", "passing")

Read = Callable[[sqlite3.Connection], None]


@dataclass(slots=True)
class _Search:
    """The search of one section, and the conditions that come from it.

    Attributes:
        entries: by `work_id`, in the order in which pages name them. A value changes if the condition may have. It is
            None for work that only an examination has found, or that awaits one because the search no longer lists it.
        seen: the work that the running search has listed.
        has_news: the running search has listed something that the last one did not.
        slices_left: in this check. The first pass has no limit.
    """

    entries: dict[str, object] = field(default_factory=dict)
    conditions: dict[str, tuple[Condition, ...]] = field(default_factory=dict)
    running: Sliced[None] | None = None
    seen: set[str] = field(default_factory=set)
    has_news: bool = False
    slices_left: int = 0
    has_finished: bool = False

    @property
    def may_read(self) -> bool:
        return self.running is not None and (self.slices_left > 0 or not self.has_finished)

    @property
    def may_find_more(self) -> bool:
        return self.running is not None and (self.has_news or not self.has_finished)

    def read_slice(self, db: sqlite3.Connection) -> None:
        assert self.running is not None, "only a running search is read"
        self.slices_left -= 1
        if isinstance(slices.advance(self.running, db), tuple):
            self.running, self.has_finished = None, True


class WorkTracker:
    """One owner's knowledge of the conditions of single schedules and tasks.

    Attributes:
        changes: counts the examinations that found something new for `paging_facts`.
        may_pace: False makes it examine a backlog as fast as other work.
    """

    def __init__(self, epoch: int) -> None:
        self.changes = 0
        self.may_pace = False
        self._searches = {name: _Search() for name in _ORDER_OF_PAGES}
        self._section_of: dict[str, str] = {}  # by `Condition.problem`
        self._queue = WorkQueue(epoch)
        self._paging_counts = Counter[Lane]()
        self._outages = set[Lane]()
        self._allowance = 0
        self._held: dict[str, tuple[Condition, ...]] = {}
        self._held_lanes = set[Lane]()
        self._held_checks = 0
        # In the order of their last examination. Time alone can make the `watched` work call for a page.
        self._paging, self._watched = OrderedDict[str, None](), OrderedDict[str, None]()
        self._new_suspects = defaultdict[Lane, list[str]](list)  # since the last check began
        self._finds_late_work = False
        self._has_seen_all = False

    def __len__(self) -> int:
        """Return the number of schedules and tasks that have a condition, or are suspected of one."""
        return len(self._paging) + len(self._watched)

    @property
    def undecided(self) -> Collection[str]:
        """The conditions whose absence proves nothing, because some work outside a backlog has never been examined."""
        return () if self._has_seen_all else self._section_of.keys()

    def is_pending(self, schedule_id: str) -> bool:
        """Return whether `conditions` may lack some of a schedule's."""
        return schedule_id in self._held or self._queue.lane_of(schedule_id) is not None

    def may_find_more(self, name: str, namespace: str) -> bool:
        """Return whether suspects of a condition have yet to be listed or examined. The namespace "" stands for all."""
        if name not in self._section_of:
            return False
        if self._searches[name := self._section_of[name]].may_find_more:
            return True
        return any(lane[0] == name and namespace in {"", lane[1].rstrip("/")} for lane in self._queue.lanes)

    def conditions(self) -> Iterator[Condition]:
        for search in self._searches.values():
            for work in search.entries:
                yield from search.conditions.get(work, ())

    def rounds(self, reader: WorkReader) -> Iterator[Iterator[Read]]:
        """Yield the reads of one check, in rounds of a bounded size. The next check does what the caller leaves undone."""
        self._begin_check(reader)
        searches = self._searches.values()
        while self._next_lane() or any(each.may_read for each in searches):
            yield self._round(reader)
        self._has_seen_all = self._has_seen_all or all(each.has_finished for each in searches)

    def release(self) -> Iterator[None]:
        """Add the held results to `conditions`, in steps, if a backlog is finished or they have waited long enough."""
        self._held_checks = self._held_checks + 1 if self._held else 0
        if self._held_checks < HELD_CHECKS and all(map(self._is_backlog, self._held_lanes)):
            return
        self._held_checks = 0
        self._held_lanes.clear()
        while self._held:
            self._record(*self._held.popitem())
            yield

    def forget(self) -> Iterator[None]:
        """Free the conditions in steps. Dropping the tracker would free them all in one."""
        while self._held:
            self._held.popitem()
            yield
        for search in self._searches.values():
            while search.entries:
                work, _ = search.entries.popitem()
                search.conditions.pop(work, None)
                yield

    def _begin_check(self, reader: WorkReader) -> None:
        if reader.account.finds_late_work != self._finds_late_work:  # what the last search found says nothing now
            self._finds_late_work, self._has_seen_all = reader.account.finds_late_work, False
            of_late = self._searches[late.NAME]
            self._searches[late.NAME] = _Search(dict.fromkeys(of_late.entries), of_late.conditions)
        for name, search in self._searches.items():
            section = reader.sections[name]
            self._section_of |= dict.fromkeys(section.problems, name)
            search.slices_left = SEARCH_SLICES_PER_CHECK
            if search.running is None:
                search.running, search.has_news = self._search(name, section), False
                slices.advance(search.running, None)
        self._let_few_pass_backlogs()
        self._allowance = BACKLOG_PER_CHECK
        # A backlog takes the time of the work that has been paged already.
        has_backlog = any(map(self._is_backlog, self._outages))
        for turn in (self._watched,) if has_backlog else (self._paging, self._watched):
            for work in islice(turn, RECHECKED):
                self._queue.add(work, _RECHECK_LANE)

    def _let_few_pass_backlogs(self) -> None:
        for lane, suspects in self._new_suspects.items():
            if len(suspects) <= MAX_PASSING and self._is_backlog(lane):
                for work in suspects:
                    self._queue.move(work, _PASSING_LANE)
        self._new_suspects.clear()

    def _is_backlog(self, lane: Lane) -> bool:
        return self.may_pace and lane in self._outages and lane in self._queue.lanes

    def _next_lane(self) -> Lane | None:
        is_used_up = self.may_pace and self._allowance <= 0
        return self._queue.next_lane(self._outages if is_used_up else ())

    def _round(self, reader: WorkReader) -> Iterator[Read]:
        for search in self._searches.values():
            for _ in range(SLICES_PER_ROUND):
                if search.may_read:
                    yield search.read_slice
        for _ in range(READS_PER_ROUND):
            if self._next_lane():
                yield lambda db: self._examine_next(db, reader)

    def _search(self, name: str, section: Section) -> Sliced[None]:
        """List the work that may have a condition, and queue whatever differs from the last search."""
        search = self._searches[name]
        yield
        for part in section.search():
            for suspects in slices.batches((yield from part), slices.INDEX_SLICE_ROWS):
                db = yield
                for suspect in suspects:
                    self._note(db, name, suspect)
        for batch in slices.batches(list(search.entries), slices.INDEX_SLICE_ROWS):
            for work in batch:
                if work not in search.seen and work in search.entries:
                    search.entries[work] = None
                    self._queue_unlisted(name, work)
            search.seen.difference_update(batch)
            yield

    def _queue_unlisted(self, name: str, work: str) -> None:
        """Queue work that a search no longer lists. The end of a problem does not wait in that condition's backlog."""
        lane = self._queue.lane_of(work)
        if lane is None or lane[0] == name:
            self._queue.move(work, _RECHECK_LANE)

    def _note(self, db: sqlite3.Connection, name: str, suspect: Suspect) -> None:
        search, namespace, entry = self._searches[name], suspect.namespace, suspect.evidence
        work = work_id(namespace, suspect.work)
        # Required work that fails is unhealthy too, and must not crowd out the other schedules.
        is_newly_unhealthy = name == failing.SCHEDULE and work not in search.entries
        if is_newly_unhealthy and outstanding_rows.stages_of_work(db, namespace, work):
            self._queue.add(work, (outstanding.NAME, namespace))
        search.seen.add(work)
        if search.entries.get(work) == entry:
            return
        search.entries[work], search.has_news = entry, True
        # Tasks have a lane of their own, because conditions of the status are symptoms of theirs.
        lane = (name, f"{namespace}/" if "/" in work else namespace)
        if len(self._new_suspects[lane]) <= MAX_PASSING:
            self._new_suspects[lane].append(work)
        if entry is SUSPECTED and any(
            each.problem == name for each in self._held.get(work, search.conditions.get(work, ()))
        ):
            return  # an examination was ahead of the search
        # Being unhealthy accompanies the other conditions, so their lanes are more telling.
        if name == failing.SCHEDULE or self._queue.lane_of(work) == _PASSING_LANE:
            self._queue.add(work, lane)
        else:
            self._queue.move(work, lane)

    def _examine_next(self, db: sqlite3.Connection, reader: WorkReader) -> None:
        for _ in range(WORK_PER_READ):
            if (lane := self._next_lane()) and (work := self._queue.pop(lane)):
                self._allowance -= lane in self._outages
                self._examine(db, reader, work, may_hold=lane != _PASSING_LANE)

    def _examine(self, db: sqlite3.Connection, reader: WorkReader, work: str, *, may_hold: bool) -> None:
        evidence = {name: search.entries.get(work) for name, search in self._searches.items()}
        found = tuple(reader.conditions(db, work, evidence))
        lanes = _paging_lanes(found)
        is_held = may_hold and bool(lanes) and all(map(self._is_backlog, lanes))
        if is_held:
            self._hold(work, found, lanes)
        else:
            self._held.pop(work, None)
            self._record(work, found)
        # A dependant would page at once if its cause were still in the queue, or held.
        for finding in (each.finding for each in found):
            upstream = finding.upstream and queries.schedule_named(db, finding.namespace, finding.upstream)
            if not upstream or upstream.schedule_id in self._paging or upstream.schedule_id in self._watched:
                continue
            if not (is_held and upstream.schedule_id in self._held):
                self._examine(db, reader, upstream.schedule_id, may_hold=is_held)

    def _hold(self, work: str, found: tuple[Condition, ...], lanes: Collection[Lane]) -> None:
        self._held[work] = found
        self._held_lanes.update(lanes)
        self._paging.pop(work, None)
        self._watched.pop(work, None)
        for each in found:  # so that its search notices if it ends before its release
            self._searches[self._section_of[each.problem]].entries.setdefault(work, None)

    def _record(self, work: str, found: Sequence[Condition]) -> None:
        before = [each for search in self._searches.values() for each in search.conditions.get(work, ())]
        self._count(_paging_lanes(before), -1)
        self._count(_paging_lanes(found), 1)
        is_suspected = False
        for name, search in self._searches.items():
            self._store(search, work, tuple(each for each in found if self._section_of[each.problem] == name))
            is_suspected |= work in search.entries and work not in search.conditions
        self._paging.pop(work, None)
        self._watched.pop(work, None)
        if is_suspected or any(each.finding.may_heal for each in found):
            self._watched[work] = None
        elif found:
            self._paging[work] = None

    def _count(self, lanes: Collection[Lane], change: int) -> None:
        for lane in lanes:
            self._paging_counts[lane] += change
            if self._paging_counts[lane] >= OUTAGE_SIZE:
                self._outages.add(lane)
            else:
                self._outages.discard(lane)

    def _store(self, search: _Search, work: str, found: tuple[Condition, ...]) -> None:
        if list(map(paging_facts, found)) != list(map(paging_facts, search.conditions.get(work, ()))):
            self.changes += 1
        if not found:
            search.conditions.pop(work, None)
            if search.entries.get(work) is None:
                search.entries.pop(work, None)
            return
        search.entries.setdefault(work, None)
        search.conditions[work] = found


def _paging_lanes(found: Sequence[Condition]) -> set[Lane]:
    """Return the lanes of one schedule's conditions that call for a page. Being unhealthy counts only by itself."""
    paging = [each for each in found if each.finding.schedule_id is not None and not each.finding.may_heal]
    leading = [each for each in paging if each.problem != failing.SCHEDULE] or paging
    return {(each.problem, each.finding.namespace) for each in leading}
