"""Reads the conditions of one schedule, or of the one-off jobs of one task, with a few seeks.

They are read together, so a symptom is never seen without its cause, nor late work without what became of it.
"""

import sqlite3
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.conditions import TYPES, failing, find_of_type, late, outstanding, unconfirmed
from fencepost.conditions.definition import Condition, Finding, LateSpan
from fencepost.models.outstanding.late import LateGroupForm, UnknownGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import PausedForm
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX, Group
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
from fencepost.runner.checkpoint.tables.status.failures import Failures
from fencepost.runner.management.api.outstanding import late_search
from fencepost.runner.management.api.outstanding.late import late_forms
from fencepost.runner.management.api.ports import Owner
from fencepost.runner.management.api.status.failing_work import TASKS_PER_SLICE, with_tasks
from fencepost.runner.management.api.status.outstanding_work import group_form
from fencepost.runner.management.api.status.schedule_problems import troubled_forms
from fencepost.runner.owner.problems import parse_ms
from fencepost.runner.schedule_spec import STRANDED

OUTSTANDING: Final = outstanding.NAME
LATE: Final = late.NAME
UNHEALTHY: Final = failing.SCHEDULE
PAUSE_OVERDUE: Final = "pause_overdue"


def work_id(namespace: str, work: str) -> str:
    """Return a schedule's ID, or `NAMESPACE/task:NAME`. `work` is as in the table `outstanding`."""
    return f"{namespace}/{work}" if work.startswith(TASK_PREFIX) else work


@dataclass(frozen=True, slots=True)
class WorkReader:
    """Reads conditions for one check.

    Attributes:
        status: it lists no schedules, and supplies the causes that concern the cluster.
    """

    owner: Owner
    status: StatusForm
    now_ms: int

    @property
    def finds_late_work(self) -> bool:
        """False while the clocks are in doubt."""
        return self.status.clock in {None, "ok"}

    def conditions(self, db: sqlite3.Connection, work: str, pause: PausedForm | None) -> list[Condition]:
        """Return the conditions for a `work_id`."""
        namespace, is_task, subject = work.partition("/")
        found: list[Condition] = []
        if not is_task:
            if (schedule := queries.schedule(db, work)) is None:
                return []
            namespace, subject = schedule.spec.namespace, work
            troubled = troubled_forms(db, [work], self.now_ms)
            found += (_condition(failing.NAME, failing.of_schedule(each, self.status)) for each in troubled)
        if pause is not None:
            found += find_of_type(PAUSE_OVERDUE, replace(self.status, paused=[pause]))
        found += (self._outstanding(db, group) for group in outstanding_rows.groups_of_work(db, namespace, subject))
        if self.finds_late_work:
            found += self._late(db, late_search.PossiblyLateWork(namespace, subject))
        return list(map(_compact, found))

    def of_unknown_runs(self, group: UnknownGroupForm) -> Condition:
        """Return the condition of required work with Unknown runs, for a group that the status has no room for."""
        return _compact(_condition(unconfirmed.NAME, unconfirmed.of_required_work(group, self.status)))

    def scan_jobs(self, failures: Failures, principal: Principal) -> Sliced[list[Condition]]:
        """Return the conditions of one-off jobs that page, other than those of required work."""
        found: list[Condition] = []
        for keys in batches(failures.paging, TASKS_PER_SLICE):
            status = with_tasks((yield), self.status, keys, failures, principal, self.now_ms)
            found += (_compact(_condition(failing.NAME, each)) for each in failing.failing_jobs(status))
            found += (_compact(_condition(OUTSTANDING, each)) for each in outstanding.interrupted_jobs(status))
        return [each for each in found if each.notify_after_s is not None]

    def _outstanding(self, db: sqlite3.Connection, group: Group) -> Condition:
        newest = outstanding_rows.newest(db, group)
        assert newest is not None, "a group's total is deleted with its last entry"
        form = group_form(db, group, *newest, self.now_ms)
        form = replace(form, latest=replace(form.latest, job_id=None))  # a caller's text, which may be private
        span = late_search.late_span_ms(db, newest[1])
        finding = replace(
            outstanding.of_required_work(form, self.status),
            was_late=None if span is None else LateSpan(*span),
            since_ms=parse_ms(form.since) if form.since else 0,
        )
        return _condition(OUTSTANDING, finding)

    def _late(self, db: sqlite3.Connection, suspect: late_search.PossiblyLateWork) -> list[Condition]:
        fleet = self.owner.fleet(queries.drained_workers(db))
        forms = list(late_forms(db, [suspect], self.now_ms, fleet.diagnose))
        found = []
        for form in forms:
            for each in find_of_type(LATE, replace(self.status, late=[form])):
                finding = replace(each.finding, since_ms=_late_since_ms(db, form, each.finding))
                found.append(replace(each, finding=finding))
        return found


def _condition(name: str, finding: Finding) -> Condition:
    return Condition(TYPES[name], finding)


def _late_since_ms(db: sqlite3.Connection, form: LateGroupForm, finding: Finding) -> int | None:
    """Return the time from which the delay of a `late` page counts; None to count from when this owner finds it."""
    for name, namespace, subject in finding.explained_by:
        # A new owner has yet to meet the workers, so it would page for a symptom whose cause has paged already.
        if name == STRANDED and open_alerts.has_open_event(db, STRANDED, f"{namespace}/{subject}"):
            return None
    # A run that catches up after an outage is late from the start, but gets the delay in which to finish.
    run = None if form.run_id is None else queries.run(db, form.run_id)
    return max(parse_ms(form.since), 0 if run is None else run.created_ms)


def _compact(condition: Condition) -> Condition:
    """Keep its causes in plain tuples, which the garbage collector ignores."""
    causes = tuple((name, namespace, subject) for name, namespace, subject in condition.finding.explained_by)
    return replace(condition, finding=replace(condition.finding, explained_by=causes))
