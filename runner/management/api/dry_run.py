"""Puts an operation through the checks of the owner and the state machine, without applying it."""

from collections.abc import Callable

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.replies import not_applied, refusal_problem
from fencepost.runner.management.api.stored_results import scope_refusal
from fencepost.runner.owner.op_queue import checked_size
from fencepost.runner.owner.proposer import version_error


def dry_run[Change: Op, T](
    commit: Commit, op: Change, principal: Principal, check: Callable[[Commit, Change], T | OpResult]
) -> T:
    """Return the result of `check`, the read-only part of the operation's handler, or raise the change's `Problem`."""
    try:
        checked_size(op)
    except NotApplied as error:
        raise not_applied(error) from error
    if (unsupported := version_error(op, commit.version)) is not None:
        raise not_applied(unsupported)
    result = scope_refusal(commit, principal, op) or check(commit, op)
    if isinstance(result, OpResult):
        raise refusal_problem(result.reason or result.kind, result.detail)
    return result
