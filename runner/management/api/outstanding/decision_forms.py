"""Describes an item that awaits a decision, and names the group that one answer may cover."""

import sqlite3
from dataclasses import dataclass, field
from hashlib import sha256

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.outstanding.decisions import Cause, DecisionForm
from fencepost.models.queries import MAX_ROWS
from fencepost.models.rerun.verdicts import Assessment, ReasonForm
from fencepost.models.runs import ShowForm
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.completion import is_declared_permanent
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import key_of
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp, job_id
from fencepost.runner.management.advice.outstanding import outstanding_items
from fencepost.runner.management.advice.outstanding.failure_groups import endings_of, failure_group
from fencepost.runner.management.advice.ports import IsStillRunning
from fencepost.runner.management.api.access.permissions import may_read_arguments, redact_output
from fencepost.runner.management.api.outstanding.outstanding_params import with_params
from fencepost.runner.management.api.runs.run_routes import run_details
from fencepost.runner.management.forms.runs import range_form
from fencepost.worker.protocol import TaskTarget


@dataclass(frozen=True, slots=True)
class Describer:
    """Describes items for one caller."""

    principal: Principal
    is_running: IsStillRunning
    is_brief: bool
    upstreams: outstanding_items.UpstreamAdvice = field(default_factory=dict)

    def describe(self, commit: Commit, record: Run | SkipRange, cause: Cause) -> DecisionForm:
        db, (schedule,) = commit.cache.db, commit.cache.load_schedules([record.schedule_id])
        form = _identify(db, schedule, record, cause)
        if self.is_brief:
            return form
        advice = outstanding_items.describe_cached(commit, record, self.is_running, self.upstreams)
        advice = with_params(db, self.principal, advice)
        if_outstanding = advice if is_outstanding(record) else UNSET
        if isinstance(record, SkipRange):
            skip = replace(range_form(record, schedule.spec.timezone), outstanding=if_outstanding)
            group = _digest(record.schedule_id, record.reason, cause == "contradicted", _kinds_of(advice.assessment))
            return replace(form, group=group, advice=advice, skip=skip)
        events = queries.notable_events(db, record.run_id, MAX_ROWS + 1)
        run = run_details(commit, self.principal, record, events, self.is_running)
        run = replace(run, outstanding=if_outstanding)
        attempts = redact_output(self.principal, record, commit.cache.attempts(record.run_id))
        group = _digest(failure_group(db, record, attempts), _work_of(form, run), _risks_of(commit, record, run))
        return replace(
            form, group=group, errors=tuple(run.errors), advice=advice, run=run, call=self._call_of(db, schedule)
        )

    def _call_of(self, db: sqlite3.Connection, schedule: Schedule) -> TaskTarget | None:
        if not schedule.spec.is_job or not may_read_arguments(self.principal, schedule.spec):
            return None
        target = queries.verified_target(db, schedule.schedule_id, schedule.digest)
        return target if isinstance(target, TaskTarget) else None


def _identify(db: sqlite3.Connection, schedule: Schedule, record: Run | SkipRange, cause: Cause) -> DecisionForm:
    spec, at = schedule.spec, format_timestamp(key_of(record).at_ms)
    run = record if isinstance(record, Run) else None
    return DecisionForm(
        cause=cause,
        namespace=spec.namespace,
        schedule=None if spec.is_job else spec.name,
        job_id=job_id(spec.name) if spec.is_job else None,
        task=spec.target.task if isinstance(spec.target, TaskTarget) else None,
        endpoint=run.endpoint if run else spec.delivery_endpoint,
        run_id=run.run_id if run else None,
        at=at,
        until=format_timestamp(record.last_ms) if isinstance(record, SkipRange) else at,
        count=record.count if isinstance(record, SkipRange) else 1,
        state=(run.state if run else RunState.SKIPPED).value,
        reason=record.reason,
        revision=max(record.revision, record.resolved_revision or 0),
        upstreams=tuple(each.spec.qualified_name for each in coverage.up_chain(db, schedule)[1:]),
    )


def _work_of(item: DecisionForm, run: ShowForm) -> str:
    """Return whose runs may share a group: a task's jobs, its schedules, or one schedule. The failure names the task."""
    if item.job_id is not None:
        return "jobs"
    # Among thousands of rows, the one that another run may already have paid would be overlooked.
    may_share_work = run.scheduled_for is None or any(each.is_about_other_runs for each in run.reasons or ())
    has_shared_target = item.task is not None or item.endpoint is not None
    return "schedules" if has_shared_target and not may_share_work else run.schedule_id


def _risks_of(commit: Commit, run: Run, details: ShowForm) -> object:
    """Return everything besides the failure that a person must weigh, or that changes what an answer does."""
    resolution = details.resolution
    return {
        "evidence": _kinds_of(details.assessment),
        "endings": endings_of(commit.cache.attempts(run.run_id)),
        "dependants": sorted({(each.starts, each.is_newer) for each in details.dependants or ()}),
        "is_idempotent": details.idempotent is True,
        "is_permanent": is_declared_permanent(run, commit.cache.attempts(run.run_id)),
        "is_cancelled": bool(run.cancelled),
        "may_be_complete": bool(details.may_be_complete),
        "is_restored": bool(details.restored),
        "resolution": (resolution.outcome, resolution.contradiction) if resolution else None,
    }


def _kinds_of(doubt: Assessment) -> object:
    return doubt.verdict, sorted(set(map(_kind_of_row, doubt.reasons)))


def _kind_of_row(row: ReasonForm) -> tuple[object, ...]:
    """One code covers facts that need different checks, such as a forced backfill and a retiming, or two attempts."""
    is_own_history = row.code == "unrecorded" and not row.dependants
    gap = (row.text or "").replace(row.at or "", "") if is_own_history else ""
    return row.code, bool(row.text), gap, row.run_id is None, (row.count or 0) > 1


def _digest(*parts: object) -> str:
    return sha256(msgspec.json.encode(parts)).hexdigest()[:16]
