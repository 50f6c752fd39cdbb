"""Drains workers: no incarnation gets new runs, and running jobs continue.

A credential's name selects all worker instances that share it.
"""

from typing import Final

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.ops.management_ops import SetDrained
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.queries import WORKER_OR_INSTANCES
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import WORKER, is_worker_listed

_OPEN: Final = (
    "SELECT COUNT(*), COUNT(CASE state WHEN 'Unknown' THEN 1 END) FROM attempts"  # noqa: S608 -- a constant
    f" WHERE ended_ms IS NULL AND {WORKER_OR_INSTANCES}"
)
_UNDRAIN: Final = f"DELETE FROM drained WHERE {WORKER_OR_INSTANCES}"  # noqa: S608 -- a constant


def set_drained(commit: Commit, op: SetDrained) -> OpResult:
    """Drain or undrain a worker, and count its unfinished and Unknown attempts.

    A change is audited. An instance cannot be undrained while its whole credential is drained.
    A worker can be drained before its first poll.
    """
    if WORKER.fullmatch(op.worker) is None:
        return OpResult("refused", "bad_name")
    credential, slash, _ = op.worker.partition("/")
    if slash and not op.drained and is_worker_listed(credential, queries.drained_workers(commit.db)):
        return OpResult("refused", "drained_together")
    if op.drained:
        cursor = commit.db.execute(
            "INSERT OR IGNORE INTO drained (worker, since_ms) VALUES (?, ?)", (op.worker, commit.now_ms)
        )
    else:
        cursor = commit.db.execute(_UNDRAIN, {"worker": op.worker})
    unchanged = cursor.rowcount == 0
    if not unchanged:
        action = "drain" if op.drained else "undrain"
        commit.audit(
            Cause(op.operation.principal, action, fact=Fact("worker", worker=op.worker)),
            to_state="drained" if op.drained else "not drained",
        )
    open_attempts, unknown = commit.tables.execute(_OPEN, {"worker": op.worker}).fetchone()
    detail = {
        "worker": op.worker,
        "drained": op.drained,
        "unchanged": unchanged,
        "open_attempts": open_attempts,
        "unknown": unknown,
    }
    return OpResult("done", detail=detail)


CHANGES: Final[Handlers] = {SetDrained: set_drained}
