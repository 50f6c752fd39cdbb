"""Adds the work that is being retried after an error to the status."""

import sqlite3
from itertools import islice

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.cluster import StatusForm
from fencepost.models.common import MAX_LISTED
from fencepost.models.conditions import RetryingForm, plain_reason
from fencepost.runner.checkpoint.states.evidence import exception_class
from fencepost.runner.checkpoint.tables import queries, retrying
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.permissions import visible_error_of


def with_retrying(db: sqlite3.Connection, form: StatusForm, principal: Principal, wall_ms: int) -> StatusForm:
    """Add every task, because each may page, and the first schedules."""
    now_ms = max(wall_ms, queries.head(db).now_ms)
    tasks = retrying.groups(db, "task", principal.namespaces)
    schedules = list(islice(retrying.groups(db, "schedule", principal.namespaces), MAX_LISTED + 1))
    if len(schedules) > MAX_LISTED:
        form = replace(form, truncated=sorted([*form.truncated, "retrying"]))
    found = (_retrying_form(db, principal, group, now_ms) for group in (*tasks, *schedules[:MAX_LISTED]))
    return replace(form, retrying=[each for each in found if each is not None])


def _retrying_form(db: sqlite3.Connection, principal: Principal, group: str, now_ms: int) -> RetryingForm | None:
    latest = retrying.latest_error(db, group)
    if latest is None:
        return None
    run, attempt = latest
    count = retrying.count(db, group, retrying.MAX_COUNTED + 1)
    return RetryingForm(
        namespace=run.namespace,
        task=run.needs if run.is_job else None,
        schedule=None if run.is_job else run.schedule,
        count=min(count, retrying.MAX_COUNTED),
        has_more=count > retrying.MAX_COUNTED,
        keeps_failing=run.is_job and retrying.keeps_failing(db, f"{run.namespace}/{run.needs}", now_ms),
        run_id=run.run_id,
        reason=plain_reason(attempt.reason),
        exit_code=attempt.exit_code,
        exception=exception_class(attempt),
        error=visible_error_of(principal, run, attempt),
        ended_at=None if attempt.ended_ms is None else format_timestamp(attempt.ended_ms),
    )
