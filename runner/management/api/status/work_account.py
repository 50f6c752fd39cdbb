"""The one account of the schedules and tasks whose work is outstanding, late, failing or paused.

It has a *section* for each kind of trouble. A section's search cheaply lists the *suspects*, part by part, and its
examination adds one suspect's entries to a status, with a few seeks. `status` and the metrics examine suspects until
each section is full. The condition monitor examines all of them (`work_tracker.py`), so pages have the same source.
"""

import sqlite3
import sys
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.conditions import failing, late, outstanding
from fencepost.models.common import MAX_LISTED
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import PausedForm
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX
from fencepost.runner.checkpoint.tables.schedules import schedule_lists, stalls
from fencepost.runner.checkpoint.tables.schedules.busy_schedules import BusyScan
from fencepost.runner.checkpoint.tables.slices import NameScan, Sliced
from fencepost.runner.checkpoint.tables.status import retrying
from fencepost.runner.checkpoint.tables.status.failures import Failures, TaskFailures
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.api.access.permissions import may_access
from fencepost.runner.management.api.outstanding import late_search
from fencepost.runner.management.api.outstanding.late import late_form
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.api.status.failing_work import jobs_form, retrying_form
from fencepost.runner.management.api.status.outstanding_work import group_forms
from fencepost.runner.management.api.status.schedule_problems import scan_paused, troubled_forms

PAUSE_OVERDUE: Final = "pause_overdue"
SUSPECTED: Final = "suspected"
SLICES_PER_PART: Final = 2
"""For a status, which stops once a section is full."""


class Suspect(NamedTuple):
    """A schedule, or the one-off jobs of a task, that a search has listed.

    Attributes:
        work: a schedule's ID, or a task after `TASK_PREFIX`.
        evidence: what the search knows of it. If that changes, so may the result of an examination.
    """

    namespace: str
    work: str
    evidence: object = SUSPECTED


Search: TypeAlias = Iterator[Sliced[list[Suspect]]]
"""Its parts. Finish each before taking the next."""


class Section(NamedTuple):
    """One kind of trouble.

    Attributes:
        listed_in: its field of the status.
        problems: each `Condition.problem` that comes from it. The first names the section.
        examine: returns the same status if the suspect has no such trouble.
    """

    listed_in: str
    problems: tuple[str, ...]
    search: Callable[[], Search]
    examine: Callable[[sqlite3.Connection, StatusForm, Suspect], StatusForm]


@dataclass(slots=True)
class WorkAccount:
    """Reads the account for one status or check.

    Attributes:
        finds_late_work: False while the clocks are in doubt.
        is_for_pages: leave out the suspects that cannot call for a page.
    """

    management: Management
    principal: Principal
    now_ms: int
    finds_late_work: bool
    slices_per_part: int = SLICES_PER_PART
    is_for_pages: bool = False
    _failures: Failures = field(init=False)
    _diagnose: DiagnoseTarget | None = None

    def __post_init__(self) -> None:
        self._failures = self.management.failures.found

    @property
    def sections(self) -> tuple[Section, ...]:
        """In the order in which a run passes through them, so that a status misses none that moves on meanwhile."""
        of_jobs = failing.JOBS, failing.RETRIES, outstanding.INTERRUPTED
        return (
            Section("unsuccessful_jobs", of_jobs, self._search_jobs, self._examine_jobs),
            Section("paused", (PAUSE_OVERDUE,), self._search_paused, _examine_pause),
            Section("troubled", (failing.SCHEDULE,), self._search_unhealthy, self._examine_health),
            Section("late", (late.NAME,), self._search_late, self._examine_late),
            Section("outstanding_groups", (outstanding.NAME,), self._search_outstanding, self._examine_outstanding),
        )

    def scan_first(self, status: StatusForm) -> Sliced[StatusForm]:
        """Add the first `MAX_LISTED` schedules and tasks of each section, and the totals."""
        for section in self.sections:
            status = yield from _scan_section(section, status)
        status = yield from self._scan_unlisted_jobs(status)
        status = yield from self._scan_retried_schedules(status)
        return replace(
            status,
            late=sorted(status.late, key=lambda each: (each.schedule_id is None, each.namespace, each.name)),
            troubled=sorted(status.troubled, key=lambda each: each.name.split("/")),
            outstanding_counts=(yield from outstanding_rows.scan_counts(self.principal.namespaces)),
            truncated=sorted(set(status.truncated)),
        )

    def _search_jobs(self) -> Search:
        keys = self._failures.paging if self.is_for_pages else self._failures.by_urgency
        return map(self._scan_tasks, slices.batches(keys))

    def _scan_tasks(self, keys: list[str]) -> Sliced[list[Suspect]]:
        yield
        names = ((key, *key.split("/", 1)) for key in keys)
        return [
            Suspect(namespace, TASK_PREFIX + task, self._failures.of_task(key))
            for key, namespace, task in names
            if may_access(self.principal, namespace)
        ]

    def _examine_jobs(self, db: sqlite3.Connection, status: StatusForm, suspect: Suspect) -> StatusForm:
        if not isinstance(found := suspect.evidence, TaskFailures):
            return status
        jobs = [jobs_form(db, each, found.mass_failure, self.now_ms) for each in found.jobs]
        group = retrying.group_of_task(found.key)
        retried = retrying_form(db, self.principal, group, keeps_failing=found.keeps_failing)
        return _extend(_extend(status, "unsuccessful_jobs", *jobs), "retrying", retried)

    def _scan_unlisted_jobs(self, status: StatusForm) -> Sliced[StatusForm]:
        """Count the jobs of the tasks that a full section leaves out, and name the lists that lack some."""
        if "unsuccessful_jobs" not in status.truncated:
            return status
        listed = {f"{each.namespace}/{each.task}" for each in status.unsuccessful_jobs}
        listed.update(f"{each.namespace}/{each.task}" for each in status.retrying)
        failures, number, cut = self._failures, 0, set[str]()
        lists: dict[str, Container[str]] = {"mass_failures": failures.tasks, "retrying": failures.retried}
        for keys in slices.batches(failures.by_urgency):
            yield
            for key in keys:
                if key not in listed and may_access(self.principal, key.partition("/")[0]):
                    number += sum(each.number for each in failures.jobs.get(key, ()) if not each.is_outstanding)
                    cut.update(name for name, tasks in lists.items() if key in tasks)
        return replace(status, unlisted_jobs=number, truncated=[*status.truncated, *cut])

    def _scan_retried_schedules(self, status: StatusForm) -> Sliced[StatusForm]:
        """These are no section, because they never page."""
        db = yield
        groups = list(islice(retrying.schedule_groups(db, self.principal.namespaces), MAX_LISTED + 1))
        for group in groups[:MAX_LISTED]:
            status = _extend(status, "retrying", retrying_form((yield), self.principal, group, keeps_failing=False))
        return _extend(status, "truncated", "retrying" if len(groups) > MAX_LISTED else None)

    def _search_late(self) -> Search:
        busy = BusyScan(self.slices_per_part)
        while self.finds_late_work and not busy.is_done:
            yield self._scan_late(busy)

    def _scan_late(self, busy: BusyScan) -> Sliced[list[Suspect]]:
        namespaces, freeze = self.principal.namespaces, self.management.freeze_deadlines
        found = yield from late_search.scan_possibly_late_work(namespaces, self.now_ms, freeze, busy)
        return (yield from slices.convert(found, lambda each: Suspect(each.namespace, each.work)))

    def _examine_late(self, db: sqlite3.Connection, status: StatusForm, suspect: Suspect) -> StatusForm:
        work = late_search.PossiblyLateWork(suspect.namespace, suspect.work)
        if not self.finds_late_work or (found := late_search.find(db, work, self.now_ms)) is None:
            return status
        self._diagnose = self._diagnose or self.management.owner.fleet(queries.drained_workers(db)).diagnose
        return _extend(status, "late", late_form(db, work, found, self._diagnose))

    def _search_paused(self) -> Search:
        yield self._scan_paused()

    def _scan_paused(self) -> Sliced[list[Suspect]]:
        limit = sys.maxsize if self.is_for_pages else MAX_LISTED + 1
        pauses = yield from scan_paused(self.principal.namespaces, self.now_ms, limit)
        wanted = (each for each in pauses if each.has_expect or each.stops or not self.is_for_pages)
        return (
            yield from slices.convert(wanted, lambda each: Suspect(each.name.split("/")[0], each.schedule_id, each))
        )

    def _search_unhealthy(self) -> Search:
        by_name, busy = schedule_lists.unhealthy_by_name(self.principal.namespaces), BusyScan(self.slices_per_part)
        while not (by_name.is_done and busy.is_done):
            yield self._scan_unhealthy(by_name, busy)

    def _scan_unhealthy(self, by_name: NameScan, busy: BusyScan) -> Sliced[list[Suspect]]:
        unhealthy = yield from schedule_lists.scan_next_unhealthy(by_name, self.slices_per_part)
        stalled = yield from stalls.scan_suspects(self.principal.namespaces, self.now_ms, busy)
        merged = yield from slices.merge([unhealthy, ((*name, each) for name, each in stalled.items())])
        return [Suspect(namespace, schedule_id) for (namespace, _), schedule_id in merged.items()]

    def _examine_health(self, db: sqlite3.Connection, status: StatusForm, suspect: Suspect) -> StatusForm:
        ids = [] if suspect.work.startswith(TASK_PREFIX) else [suspect.work]
        return _extend(status, "troubled", *troubled_forms(db, ids, self.now_ms))

    def _search_outstanding(self) -> Search:
        scan = outstanding_rows.WorkScan(self.principal.namespaces)
        while not scan.is_done:
            yield _scan_versions(scan)

    def _examine_outstanding(self, db: sqlite3.Connection, status: StatusForm, suspect: Suspect) -> StatusForm:
        return _extend(status, "outstanding_groups", *group_forms(db, suspect.namespace, suspect.work, self.now_ms))


def _scan_versions(scan: outstanding_rows.WorkScan) -> Sliced[list[Suspect]]:
    return list(map(Suspect._make, scan.next_versions((yield))))


def _examine_pause(_: sqlite3.Connection, status: StatusForm, suspect: Suspect) -> StatusForm:
    return _extend(status, "paused", suspect.evidence if isinstance(suspect.evidence, PausedForm) else None)


def _scan_section(section: Section, status: StatusForm) -> Sliced[StatusForm]:
    seen, listed = set[tuple[str, str]](), 0
    for part in section.search():
        for suspect in (yield from part):
            if suspect[:2] in seen:
                continue
            seen.add(suspect[:2])
            # Each has a slice to itself, because it may pass over a long backfill.
            extended = section.examine((yield), status, suspect)
            listed += extended is not status
            if listed > MAX_LISTED:
                return _extend(status, "truncated", section.listed_in)
            status = extended
    return status


def _extend(status: StatusForm, name: str, *entries: object) -> StatusForm:
    """Return a status with further entries in a list; the same status if all are None."""
    found = [each for each in entries if each is not None]
    return replace(status, **{name: [*getattr(status, name), *found]}) if found else status
