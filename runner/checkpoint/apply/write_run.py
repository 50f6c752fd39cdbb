"""Stores the decisions of the run state machine, and passes the overlap slot on."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply import notifications
from fencepost.runner.checkpoint.apply.new_runs.new_run import retried_exit_codes
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, Run, RunState
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt import TERMINAL
from fencepost.runner.checkpoint.states.retry_backoff import NO_REQUEST, RequestedDelay, retry_delay_ms
from fencepost.runner.checkpoint.states.run import RunHistory, RunStatus
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit

_PENDING: Final = RunState.PENDING
_SKIPPED: Final = RunState.SKIPPED


def history_of(run: Run, attempts: Sequence[Attempt], version: int = VERSION) -> RunHistory:
    """Return a stored run as input for the run state machine."""
    return RunHistory(
        attempts=tuple(attempts),
        attempts_allowed=run.attempts_allowed,
        delivers=run.is_delivery,
        start_deadline_ms=run.start_deadline_ms,
        releases=run.on_unknown == "release",
        reopened_after=run.reopened_after,
        cancelled=run.cancelled,
        given_up=run.reason if run.state is _SKIPPED else run_states.MISSED_WINDOW if run.given_up else None,
        retried_codes=retried_exit_codes(run),
        strict_cancel=Feature.STRICT_CANCEL.is_in(version)
        and run.state is not RunState.CANCELLED,  # an upgrade changes no result
        # A retry that was queued without a deadline before the upgrade is not in the index of expiring runs.
        expires_after_refusal=run.is_job
        and Feature.DEADLINE_AFTER_REFUSAL.is_in(version)
        and (run.state is not _PENDING or run.expires_ms is not None),
    )


def insert_run(commit: Commit, run: Run, cause: Cause) -> None:
    """Insert a run with its audit event, and record it as the slot holder if it is one."""
    commit.cache.insert_run(run)
    commit.mark_changed(f"run:{run.run_id}")
    commit.audit(cause, run_id=run.run_id, to_state=run.state.value)
    if run.holds_slot:
        commit.set_slot_holder(run.schedule_id, run.run_id)


def write_transition(
    commit: Commit,
    run: Run,
    before: RunHistory,
    after: RunHistory,
    cause: Cause,
    *,
    requested: RequestedDelay = NO_REQUEST,
) -> RunStatus:
    """Store a run's attempts, row, audit events and slot holder, notify matching rules, and return its new status.

    This is atomic, so the slot is never free while a run is queued.
    A retry gets its backoff, and a finished scheduled run is queued in `commit` to trigger its dependants.

    Args:
        requested: what the failed work asked of the delay before a retry.
    """
    status = run_states.derive_status(after)
    new_state = None if status.state is run.state else status.state.value
    is_audited = False
    known = len(before.attempts)
    for index, attempt in enumerate(after.attempts):
        earlier = before.attempts[index] if index < known else None
        if attempt != earlier:
            is_audited |= put_attempt(commit, earlier, attempt, cause, new_state)
    _put_run(commit, run, after, status, requested)
    if new_state is not None and not is_audited:
        commit.audit(cause, run_id=run.run_id, from_state=run.state.value, to_state=new_state)
    return status


def put_attempt(
    commit: Commit, before: Attempt | None, after: Attempt, cause: Cause, run_state: str | None = None
) -> bool:
    """Store an attempt. If its state changed, write an audit event and return True.

    Args:
        run_state: the run's new state for that event; None if unchanged.
    """
    commit.put_attempt(replace(after, revision=commit.revision))
    from_state, to_state = None if before is None else _state_label(before), _state_label(after)
    if from_state == to_state:
        return False
    states = {"from_state": from_state, "to_state": to_state, "run_state": run_state}
    commit.audit(cause, run_id=after.run_id, attempt=after.n, **states)
    return True


def pass_slot_to_next_run(commit: Commit, schedule_id: str) -> None:
    """Give a schedule's overlap slot to its next queued run, or free it if none is queued."""
    commit.set_slot_holder(schedule_id, commit.cache.next_queued_run(schedule_id))


def _put_run(commit: Commit, run: Run, history: RunHistory, status: RunStatus, requested: RequestedDelay) -> None:
    """Store the run's status and retry delay; as needed, notify, queue it for dependants and pass its slot on."""
    not_before_ms = run.not_before_ms
    if status.state is _PENDING and run.state is not _PENDING:
        delay_ms = retry_delay_ms(run, history.attempts, requested)
        has_been_due = commit.has(Feature.DUE_AFTER_REWIND) and any(each.token for each in history.attempts)
        not_before_ms = max(0 if has_been_due else not_before_ms, commit.now_ms + delay_ms)
    ended = run_states.is_finished_or_released(history, status)
    keeps_end_time = (run.state in run_states.TERMINAL) == (status.state in run_states.TERMINAL)
    after = replace(
        run,
        state=status.state,
        reason=status.reason,
        not_before_ms=not_before_ms,
        start_deadline_ms=history.start_deadline_ms,
        expires_ms=run_states.expiry_ms(history) if status.state is _PENDING else None,
        cancelled=history.cancelled,
        given_up=history.given_up is not None,
        ended_ms=(run.ended_ms if run.ended_ms is not None and keeps_end_time else commit.now_ms) if ended else None,
        revision=commit.revision,
    )
    commit.cache.put_run(after)
    commit.mark_changed(f"run:{run.run_id}")
    if (after.state, after.reason) != (run.state, run.reason):
        notifications.on_run_changed(commit, after, history.attempts, run.state)
        if status.state in run_states.TERMINAL and run.scheduled_for_ms is not None:
            commit.finished_runs.append(after)
    if ended and run.holds_slot:
        pass_slot_to_next_run(commit, run.schedule_id)
    elif _retries_after_release(run, status) and queries.slot_holder_id(commit.tables, run.schedule_id) is None:
        pass_slot_to_next_run(commit, run.schedule_id)  # possibly to this run


def _retries_after_release(run: Run, status: RunStatus) -> bool:
    """Return whether a released Unknown run is about to be retried."""
    return run.ended_ms is not None and run.state is RunState.UNKNOWN and status.state is _PENDING


def _state_label(attempt: Attempt) -> str:
    """Return an attempt's state for the audit log, including `released` or `unresolved`."""
    if attempt.released and attempt.state not in TERMINAL:
        return f"{attempt.state.value} released"
    return f"{attempt.state.value} unresolved" if attempt.unresolved else attempt.state._value_  # hot path


def run_with_history(commit: Commit, run_id: str) -> tuple[Run, RunHistory] | None:
    """Return a run with its history, or None."""
    run = commit.cache.run(run_id)
    return None if run is None else (run, history_of(run, commit.cache.attempts(run_id), commit.version))
