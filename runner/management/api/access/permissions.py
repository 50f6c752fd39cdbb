"""Namespace and output visibility within a route. `runner.authorization` controls access to the routes themselves."""

import sqlite3
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.wording import describe_attempt_end, failure_line
from fencepost.runner.authorization import READ_ONLY_ROLES, VIEWER
from fencepost.runner.checkpoint.apply.access.target_scope import allows_run, allows_spec
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestHostOp,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    Redeliver,
    Rerun,
    RetryNow,
)
from fencepost.runner.checkpoint.ops.resolution_ops import NotePartlyDone, Resolve
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, SetEnabled
from fencepost.runner.checkpoint.records import Attempt, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import global_rules
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import not_found, refusal_problem
from fencepost.runner.schedule_spec import ScheduleSpec

LOCAL: Final = Principal(name="local stdin", role="stdin")
"""The principal of a runner's standard input. No credential can have this name or role."""

_RunOp = (
    CancelOp | AttestOp | AttestHostOp | AttestIncarnationOp | Rerun | RetryNow | Redeliver | Resolve | NotePartlyDone
)


def may_access(principal: Principal, namespace: str) -> bool:
    """Return whether the principal may access a namespace."""
    return principal.namespaces is None or namespace in principal.namespaces


def require_access(principal: Principal, namespace: str) -> None:
    """Raise a 403 unless the principal may access the namespace."""
    if not may_access(principal, namespace):
        raise Problem(
            403,
            "Forbidden",
            f"The credential of {principal.name!r} has no access to namespace {namespace!r}.",
            "not_done",
        )


def may_read_output(principal: Principal, run: Run | None = None) -> bool:
    """Return whether the principal may read the output and evidence of `run`, or of all runs. They can hold secrets.

    Viewers never may. A credential with target patterns may only for a given run that matches them.
    """
    if principal.targets is not None and (run is None or not allows_run(principal.targets, run)):
        return False
    return principal.role != VIEWER


def may_read_arguments(principal: Principal, spec: ScheduleSpec) -> bool:
    """Return whether the principal may read a job's arguments. No read-only role may."""
    return principal.role not in READ_ONLY_ROLES and (principal.targets is None or allows_spec(principal.targets, spec))


def may_read_every_target(principal: Principal) -> bool:
    """Return whether the principal may export any definition of its namespaces, and so read earlier versions too."""
    return principal.role in {"operator", LOCAL.role} and principal.targets is None


def visible_error(db: sqlite3.Connection, principal: Principal, run: Run) -> str | None:
    """Return the line that explains why a run's latest attempt failed, if it did and the principal may read it."""
    if run.state is RunState.SUCCEEDED or not may_read_output(principal, run):
        return None
    attempts = queries.attempts(db, run.run_id)
    return visible_error_of(principal, run, attempts[-1]) if attempts else None


def visible_error_of(principal: Principal, run: Run, attempt: Attempt) -> str | None:
    """Return the line that explains why this attempt failed, if the principal may read it."""
    if not may_read_output(principal, run):
        return None
    return failure_line(attempt.tail) or None


def visible_earlier_errors(principal: Principal, run: Run, attempts: Sequence[Attempt]) -> tuple[str, ...]:
    """Return the errors that the last one hides. An attempt may time out after its effect, and its retry be refused."""

    def error_of(each: Attempt) -> str:
        end = describe_attempt_end(
            each.state.value, each.reason, exit_code=each.exit_code, http_status=each.http_status
        )
        return visible_error_of(principal, run, each) or end

    earlier = dict.fromkeys(error_of(each) for each in attempts[:-1] if was_launched(each))
    return tuple(error for error in earlier if error != error_of(attempts[-1]))


def redact_output(principal: Principal, run: Run, attempts: Sequence[Attempt]) -> Sequence[Attempt]:
    """Remove job output and job-supplied messages unless the principal may read them."""
    return attempts if may_read_output(principal, run) else [replace(each, tail="", evidence="") for each in attempts]


def visible_run(db: sqlite3.Connection, principal: Principal, run_id: str) -> Run:
    """Return a run of the principal's namespaces.

    Raises:
        Problem: 404; the same for a run of another namespace, so that ids reveal nothing.
    """
    run = queries.run(db, run_id)
    if run is None or not may_access(principal, run.namespace):
        raise not_found("run", run_id)
    return run


def visible_schedule(db: sqlite3.Connection, principal: Principal, full_name: tuple[str, str]) -> Schedule:
    """Return a schedule of the principal's namespaces, a deleted one too.

    Raises:
        Problem: 404; the same for one of another namespace, so that names reveal nothing.
    """
    row = queries.schedule_named(db, *full_name) if may_access(principal, full_name[0]) else None
    if row is None:
        raise not_found("schedule", "/".join(full_name))
    return row


def live_schedule(db: sqlite3.Connection, principal: Principal, full_name: tuple[str, str]) -> Schedule:
    """Return the named schedule; raise `Problem` if it is missing, deleted, a job or hidden from the principal."""
    row = visible_schedule(db, principal, full_name)
    if row.deleted_ms is not None:
        raise refusal_problem("schedule_deleted")
    if row.spec.is_job:
        raise refusal_problem("is_job")
    return row


def require_visible_runs(db: sqlite3.Connection, _: Voter, principal: Principal, op: _RunOp) -> None:
    """Raise a 404 for a run outside the principal's namespaces. A retry for a pruned run still gets its stored result."""
    if principal.namespaces is not None:
        for run_id in _named_runs(op):
            if queries.run(db, run_id) is not None or queries.stored_result(db, op.operation.key) is None:
                visible_run(db, principal, run_id)


def _named_runs(op: _RunOp) -> Sequence[str]:
    if isinstance(op, AttestHostOp | AttestIncarnationOp):
        return [row.run_id for row in op.attempts]
    return op.run_ids if isinstance(op, Redeliver) else (op.run_id,)


def protect_global_rules(
    db: sqlite3.Connection, _: Voter | None, principal: Principal, op: Apply | Delete | SetEnabled
) -> None:
    """Raise a 403 if a restricted credential would change a rule for all namespaces, or redirect its endpoint."""
    if principal.namespaces is None:
        return
    names = (
        {(each.namespace, each.name) for each in op.schedules} if isinstance(op, Apply) else {(op.namespace, op.name)}
    )
    endpoints = {(each.namespace, each.name): each.spec for each in op.endpoints} if isinstance(op, Apply) else {}
    for rule in global_rules(db):
        used = queries.endpoint(db, rule.namespace, rule.endpoint) if rule.endpoint else None
        redirects = used is not None and endpoints.get((used.namespace, used.name), used.spec) != used.spec
        if redirects or (rule.namespace, rule.name) in names:
            detail = (
                f"Rule {rule.namespace}/{rule.name} covers all namespaces. "
                "Changing it or its endpoint requires a credential for all namespaces."
            )
            raise Problem(403, "Forbidden", detail, "not_done")
