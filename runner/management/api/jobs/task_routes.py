"""The figures of one-off jobs by task."""

import sqlite3
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.queries import LIST_TASKS, TasksQuery
from fencepost.models.tasks import TaskFailure, TaskForm
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import task_counts
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.status import retrying
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.access.permissions import may_access, visible_error, visible_error_of
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.request_kinds import Page, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.router import Router

router: Final = Router()


@router.get(LIST_TASKS)
def get_tasks(request: Request, query: TasksQuery) -> ParsedRequest:
    principal = request.principal
    namespaces = principal.namespaces
    if query.namespace is not None:
        namespaces = frozenset([query.namespace] if may_access(principal, query.namespace) else [])

    def read_part(since_ms: int, after: str, limit: int) -> Sliced[tuple[list[TaskForm], str | None]]:
        """Examine up to `limit` tasks, each in a slice of its own."""
        rows: list[TaskForm] = []
        db = yield
        while (task := task_counts.next_task(db, after, namespaces)) is not None and limit:
            form = _task_form(db, principal, task, since_ms)
            others = (form.succeeded, form.waiting, form.running, form.resolved)
            if form.unsuccessful or any(each.count for each in others if each):
                rows.append(form)
            after, limit = task, limit - 1
            db = yield
        return rows, task and after

    def read(_: sqlite3.Connection, context: ReadContext) -> Sliced[Page[TaskForm]]:
        now_ms = context.now_ms()
        since_ms = now_ms - now_ms % 60_000 - task_counts.HOURS * task_counts.HOUR_MS
        return fill_page(partial(read_part, since_ms), query.after or "", query.limit)

    return Read(read)


def _task_form(db: sqlite3.Connection, principal: Principal, task: str, since_ms: int) -> TaskForm:
    namespace, _, name = task.partition("/")
    finished = partial(task_counts.count_finished, db, task, since_ms=since_ms)
    unfinished = partial(task_counts.count_unfinished, db, task)
    failure = task_counts.latest_finished(db, task, since_ms, RunState.FAILED, RunState.QUIESCED)
    retried_error = _last_retried_error(db, principal, task)
    return TaskForm(
        namespace=namespace,
        task=name,
        since=format_timestamp(since_ms),
        succeeded=finished(RunState.SUCCEEDED),
        failed=finished(RunState.FAILED),
        interrupted=finished(RunState.QUIESCED),
        expired=finished(RunState.SKIPPED),
        unknown=unfinished(RunState.UNKNOWN),
        waiting=unfinished(RunState.PENDING),
        running=unfinished(RunState.ACTIVE, RunState.CANCELLING),
        resolved=task_counts.count_resolved(db, task, since_ms),
        median_s=task_counts.median_duration_s(db, task, since_ms),
        last_failure=_failure_form(db, principal, *failure) if failure else retried_error,
        last_retried_error=retried_error,
    )


def _last_retried_error(db: sqlite3.Connection, principal: Principal, task: str) -> TaskFailure | None:
    retried = retrying.latest_error(db, retrying.group_of_task(task))
    if retried is None:
        return None
    run, attempt = retried
    assert run.last_error_ms is not None, "it was found by this time"
    return TaskFailure(
        run_id=run.run_id,
        state=run.state.value,
        reason=attempt.reason,
        ended_at=format_timestamp(run.last_error_ms),
        error=visible_error_of(principal, run, attempt),
    )


def _failure_form(db: sqlite3.Connection, principal: Principal, ended_ms: int, run_id: str) -> TaskFailure:
    run = queries.run(db, run_id)
    assert run is not None, "found in the same read"
    error, ended_at = visible_error(db, principal, run), format_timestamp(ended_ms)
    return TaskFailure(run_id=run_id, state=run.state.value, reason=run.reason, ended_at=ended_at, error=error)
