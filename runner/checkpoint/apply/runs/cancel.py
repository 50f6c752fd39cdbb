"""Cancels runs, and enforces and changes their start deadlines."""

from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.runs.write_run import run_with_history, write_transition
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, SetDeadlines
from fencepost.runner.checkpoint.ops.management_ops import CancelOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import MAX_TIMESTAMP_MS

NO_SUCH_RUN: Final = "no_such_run"


def cancel(commit: Commit, op: CancelOp) -> OpResult:
    """Cancel and audit a run. It becomes Cancelled if no job can be running, and Cancelling otherwise.

    A finished run is refused. Repeating the request for a Cancelling run succeeds without a change.
    """
    found = run_with_history(commit, op.run_id)
    if found is None:
        return OpResult("refused", NO_SUCH_RUN)
    run, history = found
    state = run.state
    if (refusal := check_cancel(run, only_pending=op.only_pending is True)) is not None:
        return refusal
    if state is not RunState.CANCELLING:
        after, status = run_states.step(history, run_states.Cancel(), now_ms=commit.now_ms)
        if status is None:
            return OpResult("refused", "terminal", detail={"run_id": op.run_id, "state": state.value})
        state = write_transition(commit, run, history, after, Cause(op.operation.principal, "cancel")).state
    return OpResult("done", detail={"run_id": op.run_id, "state": state.value})


def check_cancel(run: Run, *, only_pending: bool) -> OpResult | None:
    """Return the refusal that a run's state causes, or None."""
    detail = {"run_id": run.run_id, "state": run.state.value}
    if only_pending and run.state is not RunState.PENDING:
        return OpResult("refused", "not_pending", detail=detail)
    return OpResult("refused", "terminal", detail=detail) if run.state in run_states.TERMINAL else None


def expire_run(commit: Commit, op: CloseOp) -> OpResult:
    """Expire and audit a Pending run whose start deadline has passed; refuse any other run."""
    found = run_with_history(commit, op.run_id)
    if found is None:
        return OpResult("refused", NO_SUCH_RUN)
    run, history = found
    expires_ms = run_states.expiry_ms(history)
    if run.state is RunState.PENDING and (expires_ms is None or commit.now_ms < expires_ms):
        return OpResult("refused", "window_open", detail={"state": run.state.value})
    after, status = run_states.step(history, run_states.Close(), now_ms=commit.now_ms)
    if status is None:
        return OpResult("refused", "illegal_move", detail={"state": run.state.value})
    write_transition(commit, run, history, after, Cause(commit.voter, "close", run_states.MISSED_WINDOW))
    return OpResult("done", detail={"run_id": op.run_id, "state": status.state.value})


def set_deadlines(commit: Commit, op: SetDeadlines) -> OpResult:
    """Store new start deadlines. Nothing is audited, because a waiting run can get one every minute."""
    for run_id, deadline_ms in op.deadlines_ms.items():
        run = commit.cache.run(run_id)
        if (
            run is not None
            and commit.now_ms < min(run.expires_ms or 0, deadline_ms)
            and deadline_ms <= MAX_TIMESTAMP_MS
        ):
            changed = replace(run, start_deadline_ms=deadline_ms, expires_ms=deadline_ms, revision=commit.revision)
            commit.cache.put_run(changed)
            commit.mark_changed(f"run:{run_id}")
    return OpResult("done")


CHANGES: Final[Handlers] = {CancelOp: cancel}
