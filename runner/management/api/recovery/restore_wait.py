"""Defers attestations and reruns of restored runs until workers have had time to report to a new owner.

The state machine would refuse them too, but it stores a refusal under the request's key. This one leaves the key unused,
so the caller can wait and repeat the same request.
"""

import sqlite3
from collections.abc import Iterable

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.management_ops import AttestIncarnationOp, AttestOp, Rerun
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.states.completion import STILL_ALIVE
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.advice.outstanding.restored_work import retry_after_s
from fencepost.runner.management.api.access.permissions import require_visible_runs
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.workers import liveness
from fencepost.runner.workers.fleet import Fleet


def first_deferred_run(db: sqlite3.Connection, run_ids: Iterable[str], fleet: Fleet) -> Run | None:
    """Return a restored run among these, if a worker may still report an attempt of it that the backup lacks."""
    if fleet.polls_due_in_s <= 0:
        return None
    head = queries.head(db)
    for run_id in run_ids:
        if liveness.is_restored(head, queries.attempts(db, run_id)):
            return queries.run(db, run_id)
    return None


def require_reported(
    db: sqlite3.Connection, voter: Voter, _: Principal, op: AttestOp | AttestIncarnationOp | Rerun
) -> None:
    """Raise a temporary refusal if a new request has to wait."""
    if op.despite is not None or queries.stored_result(db, op.operation.key) is not None:
        return
    require_none_deferred(db, liveness.attested_run_ids(op), voter.owner.fleet())


def require_none_deferred(db: sqlite3.Connection, run_ids: Iterable[str], fleet: Fleet) -> None:
    """Raise a temporary refusal if a worker may still report on one of these runs."""
    run = first_deferred_run(db, run_ids, fleet)
    if run is None:
        return
    detail = {
        "reason": STILL_ALIVE,
        "again": False,
        "run_id": run.run_id,
        "state": run.state.value,
        "heard": liveness.describe_restore_wait(fleet.polls_due_in_s),
        "reports": [],
        "retry_after_s": retry_after_s(fleet),
    }
    raise refusal_problem(STILL_ALIVE, detail)


def require_visible_and_reported(
    db: sqlite3.Connection, voter: Voter, principal: Principal, op: AttestOp | AttestIncarnationOp | Rerun
) -> None:
    require_visible_runs(db, voter, principal, op)
    require_reported(db, voter, principal, op)
