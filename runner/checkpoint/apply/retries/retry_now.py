"""Ends a run's wait for its next attempt.

It changes only the time from which the run can be claimed. The run's state already allows that attempt, and its claim
and permit pass every other check: freezes, holds, deadlines, circuit breakers, and the evidence that withdraws a retry.
"""

from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.runs.cancel import NO_SUCH_RUN
from fencepost.runner.checkpoint.ops.management_ops import RetryNow
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import AttemptState, Run, RunState
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp


def retry_now(commit: Commit, op: RetryNow) -> OpResult:
    """Make a waiting retry due, and audit the time at which it would have been."""
    run = commit.cache.run(op.run_id)
    if run is None:
        return OpResult("refused", NO_SUCH_RUN)
    if (refusal := check_retry_now(commit, run)) is not None:
        return refusal
    commit.cache.put_run(replace(run, not_before_ms=commit.now_ms, revision=commit.revision))
    # The owner may have set the run, its schedule or its endpoint aside until the old time.
    commit.mark_changed(f"run:{run.run_id}")
    fact = Fact("retry_now", until=format_timestamp(run.not_before_ms))
    commit.audit(Cause(op.operation.principal, "retry_now", fact=fact), run_id=run.run_id)
    return OpResult("done", detail={"run_id": run.run_id, "state": run.state.value})


def check_retry_now(commit: Commit, run: Run) -> OpResult | None:
    """Return the refusal for a run that is not waiting out the delay after a failed attempt, or None."""
    detail = {"run_id": run.run_id, "state": run.state.value}
    if run.state is not RunState.PENDING:
        return OpResult("refused", "not_pending", detail=detail)
    if not _follows_failed_attempt(commit, run):
        return OpResult("refused", "not_retrying", detail=detail)
    if run.not_before_ms <= commit.now_ms:
        return OpResult("refused", "retry_already_due", detail=detail)
    return None


def _follows_failed_attempt(commit: Commit, run: Run) -> bool:
    """Return whether a Pending run's next attempt is a retry. Any other may not be due yet, and must not start early."""
    attempts = commit.cache.attempts(run.run_id)
    if not attempts or attempts[-1].n <= run.reopened_after:
        return False
    # A run is Pending after a Quiesced attempt only if it is idempotent. A claim that never launched did not fail.
    return attempts[-1].state in {AttemptState.FAILED, AttemptState.QUIESCED}


CHANGES: Final[Handlers] = {RetryNow: retry_now}
