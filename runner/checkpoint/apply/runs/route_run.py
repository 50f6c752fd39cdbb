"""Moves a run to the pool of its task, which the owner has learned from workers (`owner.run_router`)."""

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.checkpoint.ops.attempt_ops import RouteRun
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def route_run(commit: Commit, op: RouteRun) -> OpResult:
    """Move and audit a run of the default pool. It must be Pending, because then no attempt holds a slot there."""
    run = commit.cache.run(op.run_id)
    if run is None or run.state is not RunState.PENDING or run.pool != DEFAULT_POOL:
        return OpResult("refused", "stale_plan")
    if commit.cache.pool(op.pool) is None:
        return OpResult("refused", "unknown_pool")
    commit.db.execute("UPDATE runs SET pool = ?, revision = ? WHERE run_id = ?", (op.pool, commit.revision, op.run_id))
    commit.mark_changed(f"run:{op.run_id}")
    commit.audit(Cause(commit.voter, "route_run", fact=Fact("task_pool", name=op.pool)), run_id=op.run_id)
    return OpResult("done")
