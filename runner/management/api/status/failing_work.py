"""Describes the tasks whose one-off jobs are failing, and the work that is being retried."""

import sqlite3
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import asdict, replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.status.conditions import RetryingForm, UnsuccessfulJobsForm, plain_reason
from fencepost.models.status.latest_run import LatestRunForm
from fencepost.runner.checkpoint.states.evidence import exception_class
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs.unsuccessful_jobs import FAILURES, UnsuccessfulJobs
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.status import retrying
from fencepost.runner.checkpoint.tables.status.failures import FailingTask, Failures, scan_failures
from fencepost.runner.ids import format_timestamp, job_id
from fencepost.runner.management.api.access.permissions import visible_error_of
from fencepost.runner.management.forms.interruptions import latest_run_form

REUSE_S_PER_ROW: Final = 0.000_3
"""About a hundred times the cost of reading a row, so that searching for failures takes 1% of a voter's time."""
MIN_REUSED_ROWS: Final = 2_000


@dataclass(slots=True, eq=False)
class FailureCache:
    """Reuses an expensive search for failures, for a time in proportion to its cost."""

    found: Failures = field(default_factory=Failures)
    _until_mono_s: float = float("-inf")

    def refresh(self, now_ms: int, mono_s: float) -> Sliced[None]:
        if mono_s >= self._until_mono_s or self.found.rows_read < MIN_REUSED_ROWS:
            self.found = yield from scan_failures(now_ms, self.found)
            self._until_mono_s = mono_s + self.found.rows_read * REUSE_S_PER_ROW


def jobs_form(
    db: sqlite3.Connection, jobs: UnsuccessfulJobs, mass_failure: FailingTask | None, now_ms: int
) -> UnsuccessfulJobsForm:
    run = queries.run(db, jobs.run_id)  # it may have been pruned since the search
    mass = mass_failure if jobs.outcome in FAILURES else None
    namespace, _, task = jobs.key.partition("/")
    success_ms = retrying.last_success_ms(db, jobs.key, now_ms)
    latest = latest_run_form(db, run, now_ms) if run else LatestRunForm(run_id=jobs.run_id, state="Failed")
    return UnsuccessfulJobsForm(
        **asdict(replace(latest, ended_at=format_timestamp(jobs.ended_ms))),
        namespace=namespace,
        task=task,
        outcome=jobs.outcome,
        count=jobs.number,
        has_more=jobs.has_more,
        since=format_timestamp(jobs.first_ms),
        last_success=None if success_ms is None else format_timestamp(success_ms // 1000 * 1000),
        is_by_default=run is not None and queries.schedule_of_record(db, run).spec.is_required_by_default,
        job_id=None if run is None else job_id(run.schedule),
        is_mass_failure=mass is not None,
        relapsed_at=None if mass is None else _timestamp(mass.since_ms),
    )


def retrying_form(
    db: sqlite3.Connection, principal: Principal, group: str, *, keeps_failing: bool
) -> RetryingForm | None:
    if (latest := retrying.latest_error(db, group)) is None:
        return None
    run, attempt = latest
    count = retrying.count(db, group, retrying.MAX_COUNTED + 1)
    return RetryingForm(
        namespace=run.namespace,
        task=run.needs if run.is_job else None,
        schedule=None if run.is_job else run.schedule,
        count=min(count, retrying.MAX_COUNTED),
        has_more=count > retrying.MAX_COUNTED,
        keeps_failing=keeps_failing,
        run_id=run.run_id,
        reason=plain_reason(attempt.reason),
        exit_code=attempt.exit_code,
        exception=exception_class(attempt),
        error=visible_error_of(principal, run, attempt),
        ended_at=_timestamp(attempt.ended_ms),
        since=_timestamp(retrying.first_error_ms(db, group)),
    )


def _timestamp(at_ms: int | None) -> str | None:
    return None if at_ms is None else format_timestamp(at_ms)
