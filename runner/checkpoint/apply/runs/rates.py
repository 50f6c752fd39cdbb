"""Stores the permits that the owner counts toward rates. Only the owner enforces a rate (runner/owner/DESIGN.md)."""

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import CountedPermit, ForgetPermits
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.runs import permits
from fencepost.runner.checkpoint.tables.transaction import Commit


def count_permit(commit: Commit, run_id: str, counted: CountedPermit) -> None:
    """Store a new permit of this run."""
    run, at_ms = commit.cache.run(run_id), _advance_clock(commit, counted.rate_clock_ms)
    assert run is not None, "its permit was decided a moment ago"
    if counted.for_pool:
        permits.record(commit.cache.db, run.pool, permits.WHOLE_POOL, at_ms)
    if counted.for_group and run.group_name is not None:
        permits.record(commit.cache.db, run.pool, permits.subject_of_group(run.namespace, run.group_name), at_ms)


def forget_permits(commit: Commit, op: ForgetPermits) -> OpResult:
    _advance_clock(commit, op.rate_clock_ms)
    for each in op.expired:
        permits.forget(commit.cache.db, each.pool, each.until_ms, op.limit, of_groups=each.of_groups)
    return OpResult("done")


def _advance_clock(commit: Commit, to_ms: int) -> int:
    """Store and return the rate clock, which never goes back."""
    at_ms = max(to_ms, commit.head.rate_clock_ms or 0)
    commit.head = replace(commit.head, rate_clock_ms=at_ms)
    return at_ms
