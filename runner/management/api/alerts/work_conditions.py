"""Reads the conditions of one schedule, or of the one-off jobs of one task, with a few seeks.

They are read together, so a symptom is never seen without its cause, nor late work without what became of it.
"""

import sqlite3
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import TYPES, failing, find_of_type, late, outstanding, unconfirmed
from fencepost.conditions.definition import Condition, Finding, LateSpan
from fencepost.models.outstanding.late import LateGroupForm, UnknownGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX
from fencepost.runner.management.api.outstanding import late_search
from fencepost.runner.management.api.status.outstanding_work import latest_record
from fencepost.runner.management.api.status.work_account import PAUSE_OVERDUE, Suspect, WorkAccount
from fencepost.runner.owner.problems import parse_ms
from fencepost.runner.schedule_spec import STRANDED

_OF_WORK: Final = (failing.NAME, PAUSE_OVERDUE, outstanding.NAME, late.NAME)


def work_id(namespace: str, work: str) -> str:
    """Return a schedule's ID, or `NAMESPACE/task:NAME`. `work` is as in the table `outstanding`."""
    return f"{namespace}/{work}" if work.startswith(TASK_PREFIX) else work


class WorkReader:
    """Reads conditions for one check.

    Args:
        status: it has none of the account's lists, and supplies the causes that concern the cluster.
    """

    def __init__(self, account: WorkAccount, status: StatusForm) -> None:
        self.account = account
        self.sections = {each.problems[0]: each for each in account.sections}
        self._status = replace(status, contradicted=[])

    def conditions(self, db: sqlite3.Connection, work: str, evidence: Mapping[str, object]) -> list[Condition]:
        """Return the conditions of a `work_id` that can page, given the evidence of each section's search."""
        namespace, is_task, subject = work.partition("/")
        if not is_task:
            if (schedule := queries.schedule(db, work)) is None:
                return []
            namespace, subject = schedule.spec.namespace, work
        status = self._status
        for name, section in self.sections.items():
            status = section.examine(db, status, Suspect(namespace, subject, evidence[name]))
        groups = [replace(each, latest=replace(each.latest, job_id=None)) for each in status.outstanding_groups]
        status = without_job_ids(replace(status, outstanding_groups=groups), "late", "unsuccessful_jobs")
        found = (each for name in _OF_WORK for each in find_of_type(name, status))
        return [_compact(_with_times(db, each, status)) for each in found if each.notify_after_s is not None]

    def of_unknown_runs(self, group: UnknownGroupForm) -> Condition:
        """Return the condition of required work with Unknown runs, for a group that the status has no room for."""
        return _compact(
            Condition(TYPES[unconfirmed.NAME], unconfirmed.of_required_work(replace(group, job_id=None), self._status))
        )


def without_job_ids(status: StatusForm, *lists: str) -> StatusForm:
    """A page names a job by its task. Its ID is a caller's text, which may be private."""
    return replace(status, **{name: [replace(each, job_id=None) for each in getattr(status, name)] for name in lists})


def _with_times(db: sqlite3.Connection, condition: Condition, status: StatusForm) -> Condition:
    """Add the times on which only the pages of required work depend."""
    finding = condition.finding
    if condition.problem == late.NAME:
        finding = replace(finding, since_ms=_late_since_ms(db, status.late[0], finding))
    elif condition.problem == outstanding.NAME:
        group = next(each for each in status.outstanding_groups if each.stage == finding.part)
        record = latest_record(db, group)
        assert record is not None, "described in the same read"
        span = late_search.late_span_ms(db, record)
        finding = replace(
            finding, was_late=span and LateSpan(*span), since_ms=parse_ms(group.since) if group.since else 0
        )
    return replace(condition, finding=finding)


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
