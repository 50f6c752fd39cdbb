"""Reads the conditions of one schedule, or of the one-off jobs of one task, with a few seeks.

They are read together, so a symptom is never seen without its cause, nor late work without what became of it.
"""

import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import find_of_type, late, outstanding
from fencepost.conditions.definition import Condition, Finding, LateSpan
from fencepost.models.outstanding.late import LateGroupForm, UnknownGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import PausedForm
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX, Group
from fencepost.runner.management.advice.outstanding.outstanding_items import group_forms, group_without_advice
from fencepost.runner.management.api.outstanding import late_search
from fencepost.runner.management.api.outstanding.late import late_forms
from fencepost.runner.management.api.ports import Owner
from fencepost.runner.management.api.status.schedule_problems import troubled_forms
from fencepost.runner.owner.problems import parse_ms
from fencepost.runner.schedule_spec import STRANDED

OUTSTANDING: Final = outstanding.NAME
LATE: Final = late.NAME
UNHEALTHY: Final = "unhealthy_schedules"
UNRESOLVED: Final = "unresolved"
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
        """Return the conditions for a `work_id`, without the advice for outstanding work."""
        namespace, is_task, subject = work.partition("/")
        found: list[Condition] = []
        if not is_task:
            if (schedule := queries.schedule(db, work)) is None:
                return []
            namespace, subject = schedule.spec.namespace, work
            if troubled := list(troubled_forms(db, [work], self.now_ms)):
                found += find_of_type(UNHEALTHY, replace(self.status, troubled=troubled), ())
        if pause is not None:
            found += find_of_type(PAUSE_OVERDUE, replace(self.status, paused=[pause]), ())
        for group in outstanding_rows.groups_of_work(db, namespace, subject):
            found += self._outstanding(db, group)
        if self.finds_late_work:
            found += self._late(db, late_search.PossiblyLateWork(namespace, subject))
        return list(map(_compact, found))

    def of_unknown_runs(self, groups: list[UnknownGroupForm]) -> list[Condition]:
        """Return the conditions of required work with Unknown runs, for groups that the status has no room for."""
        found = find_of_type(UNRESOLVED, replace(self.status, unknown_required=groups), ())
        return [_compact(each) for each in found if each.finding.namespace]  # the others are those of hosts

    def with_advice(self, db: sqlite3.Connection, condition: Condition) -> Condition:
        """Read outstanding work again, with its advice. If it has ended since, it gets none."""
        if condition.name != OUTSTANDING:
            return condition
        finding = condition.finding
        work = finding.schedule_id or f"{TASK_PREFIX}{finding.subject}"
        groups = outstanding_rows.groups_of_work(db, finding.namespace, work)
        same_stage = (each for each in groups if each.stage == finding.part)
        forms = group_forms(db, same_stage, self.now_ms, self.owner.is_still_running, self.status.cluster_version, {})
        advised = find_of_type(OUTSTANDING, replace(self.status, outstanding_groups=list(forms)), ())
        # The page has put other work into the sentence of this cause.
        return next((each for each in advised if each.finding.cause == finding.cause), condition)

    def _outstanding(self, db: sqlite3.Connection, group: Group) -> Iterator[Condition]:
        newest = outstanding_rows.newest(db, group)
        assert newest is not None, "a group's total is deleted with its last entry"
        revision, record = newest
        form = group_without_advice(db, group, revision, record, self.now_ms)
        span = late_search.late_span_ms(db, record)
        for each in find_of_type(OUTSTANDING, replace(self.status, outstanding_groups=[form]), ()):
            finding = replace(
                each.finding,
                detail="",
                shorter_details=tuple,
                was_late=None if span is None else LateSpan(*span),
                since_ms=outstanding_rows.since_ms(db, group),
            )
            yield replace(each, finding=finding)

    def _late(self, db: sqlite3.Connection, suspect: late_search.PossiblyLateWork) -> list[Condition]:
        fleet = self.owner.fleet(queries.drained_workers(db))
        forms = list(late_forms(db, [suspect], self.now_ms, fleet.diagnose))
        found = []
        for form in forms:
            for each in find_of_type(LATE, replace(self.status, late=[form]), ()):
                finding = replace(each.finding, since_ms=_late_since_ms(db, form, each.finding))
                found.append(replace(each, finding=finding))
        return found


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
    """Drop what no page uses, and keep the rest in plain strings and tuples, which the garbage collector ignores."""
    finding = condition.finding
    compact = replace(
        finding,
        summary="",
        detail=str(finding.detail),
        next_step=None if finding.next_step is None else str(finding.next_step),
        explained_by=tuple((name, namespace, subject) for name, namespace, subject in finding.explained_by),
    )
    return replace(condition, finding=compact)
