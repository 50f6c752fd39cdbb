"""Serves the routes that `checkpoint.ops` declares beside their operations. The subject selects the access checks."""

import sqlite3
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.calls import Subject
from fencepost.models.schedules import ENABLE_SCHEDULE, REPEATS_MANUAL_RUN
from fencepost.runner.checkpoint.ops import Op, job_ops, management_ops, schedule_ops
from fencepost.runner.checkpoint.ops.management_ops import DeclaredRoute
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.rerun.second_run_warning import describe_repeat_by_catch_up
from fencepost.runner.management.advice.result_advice import ADVISERS
from fencepost.runner.management.api.access.permissions import (
    protect_global_rules,
    require_access,
    require_visible_runs,
)
from fencepost.runner.management.api.parameters import body_without_query
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.recovery.cluster_routes import require_known_worker
from fencepost.runner.management.api.request_kinds import Change
from fencepost.runner.management.api.router import Precondition, Router
from fencepost.runner.management.api.stored_results import scope_refusal
from fencepost.runner.management.deployment.checks.copies import check_enabled_copies
from fencepost.runner.management.deployment.wording import describe

ROUTES: Final[tuple[DeclaredRoute[Any, Op], ...]] = (*job_ops.ROUTES, *management_ops.ROUTES, *schedule_ops.ROUTES)

_NAMESPACED: Final = frozenset({Subject.SCHEDULE, Subject.ENDPOINT, Subject.JOB})
_PRECONDITIONS: Final[Mapping[Subject | None, Precondition]] = {
    Subject.SCHEDULE: protect_global_rules,
    Subject.RUN: require_visible_runs,
    Subject.WORKER: require_known_worker,
}
"""These read the subject from the operation, which must use the same field names as the request."""


def _parse_change(route: DeclaredRoute[Any, Op], request: Request) -> Change:
    """Decode a request into its change; raise `Problem` if it is invalid or outside the caller's namespaces."""
    body = body_without_query(request, route.mutation.body)
    if route.mutation.subject in _NAMESPACED:
        require_access(request.principal, body.namespace)
    advise = _advise_enable if route.mutation is ENABLE_SCHEDULE else None
    return Change(lambda operation, _: route.build(operation, body), advise=advise)


def _advise_enable(commit: Commit, result: Mapping[str, Any]) -> Mapping[str, object]:
    """Add the warnings about copies to the usual advice, whose package cannot import the checks of a deployment."""
    fields = ADVISERS[schedule_ops.SetEnabled](commit, result)
    schedule = None if result.get("unchanged") else queries.schedule(commit.tables, result.get("schedule_id", ""))
    warnings = [] if schedule is None else [describe(each) for each in check_enabled_copies(commit, schedule)]
    return {**fields, "warnings": [*fields.get("warnings", ()), *warnings]} if warnings else fields


def _check_enable(db: sqlite3.Connection, voter: Voter, principal: Principal, op: schedule_ops.SetEnabled) -> None:
    """Raise a 409 for a catch-up that would repeat a manual run."""
    protect_global_rules(db, voter, principal, op)
    paused = queries.schedule_named(db, op.namespace, op.name) if op.catch_up else None
    if paused is None or paused.enabled or paused.deleted_ms is not None:
        return
    commit = Commit.read_only(db, voter.clock.wall_ms(), voter.node.cluster_version)
    if scope_refusal(commit, principal, op) is None and (repeat := describe_repeat_by_catch_up(commit, paused)):
        raise Problem(409, "Conflict", f"Refused: {repeat}.", "not_done", code=REPEATS_MANUAL_RUN)


router: Final = Router()
for _route in ROUTES:
    _check = _check_enable if _route.mutation is ENABLE_SCHEDULE else _PRECONDITIONS.get(_route.mutation.subject)
    _register = router.post(_route.mutation, precondition=_check)
    _register(partial(_parse_change, _route))
