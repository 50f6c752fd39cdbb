"""Converts stored runs to the input of the run state machine, and stores its decisions.

A run's state is derived from its *history*: its attempts, its retry policy, and whether it was cancelled or given up.
`write_transition` stores the attempts and the derived state in one command, so the two never disagree. It checks
nothing: callers read the run in the same operation, and have the step approved by `states.run`.

Each schedule has one *overlap slot*, and its queued runs start only while they hold it. A run keeps the slot between
attempts, and while it is Cancelling or Unknown, because its work may still be running. It passes the slot on when it
finishes, or when it is *released*: Unknown under `on_unknown = "release"`, which accepts the risk of an overlap. A run
whose policy allows overlaps (`Run.concurrent`) neither takes nor waits for the slot.

Checks of a `Feature` keep an old command on the rules of its cluster version: replaying it must write the same rows.
"""

from collections.abc import Sequence
from itertools import zip_longest
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.alerts import notifications
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.outstanding import deadlines, outstanding_marks
from fencepost.runner.checkpoint.apply.runs.new_run import repeat_policy
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, Run, RunState
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt import TERMINAL, UNCERTAIN
from fencepost.runner.checkpoint.states.resolution import is_replaced_by_rerun
from fencepost.runner.checkpoint.states.retried_error import retried_error
from fencepost.runner.checkpoint.states.retry_backoff import NO_REQUEST, RequestedDelay, keeps_turn, retry_delay_ms
from fencepost.runner.checkpoint.states.run import RunHistory, RunStatus
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.schedule_spec import ScheduleSpec

# A module constant is faster to look up than a member of an enum.
_PENDING: Final = RunState.PENDING
_SKIPPED: Final = RunState.SKIPPED


def run_with_history(commit: Commit, run_id: str) -> tuple[Run, RunHistory] | None:
    """Return a run and its history, including this command's earlier writes; None if there is no such run."""
    run = commit.cache.run(run_id)
    if run is None:
        return None
    attempts = commit.cache.attempts(run_id)
    return run, history_of(run, attempts, commit.version)


def history_of(run: Run, attempts: Sequence[Attempt], version: int = VERSION) -> RunHistory:
    """Return the history from which the run state machine derives a stored run's state, under a cluster version.

    `attempts` must be all of the run's, oldest first. A handler must pass its command's version: the default is this
    release's, which can differ between voters.
    """
    if run.state is _SKIPPED:
        given_up = run.reason
    elif run.given_up:
        # The row holds the result of the last launch, not why the run was given up. Any reason derives that result.
        given_up = run_states.MISSED_WINDOW
    else:
        given_up = None

    # An upgrade must change no result, and a strict rule could turn a run that has already finished into Quiesced.
    strict_cancel = Feature.STRICT_CANCEL.is_in(version) and run.state is not RunState.CANCELLED
    strict_failure = Feature.STRICT_FAILURE.is_in(version) and run.state is not RunState.FAILED

    # A retry that was queued without a deadline before the upgrade is not in the index of expiring runs.
    # If it gained a deadline now, it could be neither claimed nor expired after that time.
    waits_without_deadline = run.state is _PENDING and run.expires_ms is None
    expires_after_refusal = run.is_job and Feature.DEADLINE_AFTER_REFUSAL.is_in(version) and not waits_without_deadline

    return RunHistory(
        attempts=tuple(attempts),
        attempts_allowed=run.attempts_allowed,
        delivers=run.is_delivery,
        start_deadline_ms=run.start_deadline_ms,
        releases=run.on_unknown == "release",
        reopened_after=run.reopened_after,
        cancelled=run.cancelled,
        given_up=given_up,
        policy=repeat_policy(run),
        strict_cancel=strict_cancel,
        strict_failure=strict_failure,
        expires_after_refusal=expires_after_refusal,
    )


def effective_idempotent(run: Run, spec: ScheduleSpec, *, declared: bool | None = None) -> bool | None:
    """Return the setting that decides whether a run's work is repeated. `false` wins, and only the run can say `true`.

    Args:
        spec: its schedule's current definition.
        declared: the setting in the code of the worker that requests a permit.
    """
    if run.is_delivery:
        return None  # its schedule may have got another kind of target since
    if spec.idempotent is False or declared is False:
        return False
    return run.idempotent


def with_effective_setting(run: Run, history: RunHistory, spec: ScheduleSpec) -> tuple[Run, RunHistory]:
    """Return a run and its history under an edit to `false`, if its work may be running. The next transition stores it.

    Any other run keeps its stored setting, from which its state was derived. `recheck` handles those that are waiting.
    """
    idempotent = effective_idempotent(run, spec)
    if idempotent is run.idempotent or not any(attempt.state in UNCERTAIN for attempt in history.attempts):
        return run, history
    run = replace(run, idempotent=idempotent)
    return run, replace(history, policy=repeat_policy(run))


def insert_run(commit: Commit, run: Run, cause: Cause) -> None:
    """Insert a new run with its audit event. The caller has applied the overlap policy, which decides `holds_slot`.

    The caller has also established that the occurrence has no run. As a backstop, a duplicate violates the table's
    unique keys, and never replaces the stored run.
    """
    run = outstanding_marks.marked_new_run(commit, run)
    if run.once is not None and run.state is _SKIPPED:
        run = recording.record_run(commit, run, ())
    commit.cache.insert_run(run)
    commit.mark_changed(f"run:{run.run_id}")
    commit.audit(cause, run_id=run.run_id, to_state=run.state.value)
    if run.holds_slot:
        # The holder is stored only in the schedule's row, so there can never be two.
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
    """Store and audit a step that the run state machine has allowed, and return the run's new status.

    Args:
        run: the row, still in its state from before the step. The caller's edits to it are stored too. A new
            `reopened_after` must be set here, because it is not copied from `after`.
        requested: what the failed work asked of the delay before a retry.
    """
    status = run_states.derive_status(after)
    new_state = None if status.state is run.state else status.state.value

    # A step only replaces or appends attempts, so the two histories match by position.
    is_audited = False
    for stored, attempt in zip_longest(before.attempts, after.attempts):
        if attempt == stored:
            continue
        if put_attempt(commit, stored, attempt, cause, run_state=new_state):
            is_audited = True

    _put_run(commit, run, after, status, cause, requested=requested)
    if run.once is not None and new_state == RunState.SUCCEEDED.value and commit.has(Feature.SETTLED_FAILURES):
        commit.period_successes.append(run.run_id)
    # An attempt's event also records the run's new state. Without one, as when a Pending run expires, the change
    # would be missing from the audit log.
    if new_state is not None and not is_audited:
        commit.audit(cause, run_id=run.run_id, from_state=run.state.value, to_state=new_state)
    return status


def put_attempt(
    commit: Commit, before: Attempt | None, after: Attempt, cause: Cause, run_state: str | None = None
) -> bool:
    """Store an attempt. If its state changed, write an audit event and return True.

    The run's row is not updated, so use `write_transition` for any change that can affect the run's state.
    The cache takes or frees the attempt's pool slot by comparing it with the stored row, so none is freed twice.

    Args:
        before: the stored attempt; None for a new one.
        run_state: the run's new state for that event; None if unchanged.
    """
    # An operator's attestation that work has stopped names the revision that they saw. A new revision voids any that
    # missed this change.
    commit.put_attempt(replace(after, revision=commit.revision))
    from_state = None if before is None else _state_label(before)
    to_state = _state_label(after)
    if from_state == to_state:
        return False
    commit.audit(
        cause, run_id=after.run_id, attempt=after.n, from_state=from_state, to_state=to_state, run_state=run_state
    )
    return True


def _state_label(attempt: Attempt) -> str:
    """Return an attempt's state for the audit log. Becoming released or unresolved is audited as a change of state."""
    state = attempt.state._value_  # faster than the `value` property
    # `released` stays set after the attempt finishes, when it no longer matters.
    if attempt.released and attempt.state not in TERMINAL:
        return f"{state} released"
    if attempt.unresolved:
        return f"{state} unresolved"
    return state


def _put_run(
    commit: Commit, run: Run, history: RunHistory, status: RunStatus, cause: Cause, *, requested: RequestedDelay
) -> None:
    """Store a run's new status, with its effects on notifications, dependent schedules and the overlap slot."""
    is_pending = status.state is _PENDING
    not_before_ms = run.not_before_ms
    # The backoff starts once, when the run returns to Pending. Later writes must not extend it.
    if is_pending and run.state is not _PENDING:
        not_before_ms = _next_attempt_due_ms(commit, run, history, requested)
        run = _with_error_times(commit, run, history)
    ended = run_states.is_finished_or_released(history, status)
    after = replace(
        run,
        state=status.state,
        reason=status.reason,
        not_before_ms=not_before_ms,
        start_deadline_ms=history.start_deadline_ms,
        expires_ms=run_states.expiry_ms(history) if is_pending else None,
        cancelled=history.cancelled,
        given_up=history.given_up is not None,
        ended_ms=_end_time_ms(commit, run, status) if ended else None,
        revision=commit.revision,
    )
    if ended and run.resolution is not None and is_replaced_by_rerun(history.attempts, history.reopened_after):
        after = replace(after, resolution=None)
    after = outstanding_marks.marked_run(commit, run, after, history, cause)
    after = recording.record_run(commit, after, history.attempts)
    # This must precede passing the slot on, or a finished run would still be first in the queue.
    commit.cache.put_run(after)
    commit.mark_changed(f"run:{run.run_id}")
    if run.is_job and run.ended_ms is not None and not ended:
        deadlines.track_job(commit, commit.cache.schedule_of(run).spec, commit.now_ms, after)
    elif run.is_delivery and ended and not run.is_job:
        deadlines.note_turn(commit, run.schedule_id)  # deliveries queue at their endpoint, and not for the slot

    if after.state is not run.state or after.reason != run.reason:
        notifications.on_run_changed(commit, after, history.attempts, run.state)
        # Dependent schedules follow these runs at the end of the op. A manual run has no occurrence to follow.
        if status.state in run_states.TERMINAL and run.scheduled_for_ms is not None:
            commit.finished_runs.append(after)

    if ended and run.ended_ms is None and status.state not in run_states.TERMINAL:
        outstanding_marks.on_released(commit, after)

    # `holds_slot` is refreshed from the schedule's row whenever the run is read. A released run that finishes later
    # therefore cannot pass on a slot that another run now holds.
    if ended and run.holds_slot:
        pass_slot_to_next_run(commit, run.schedule_id)
    elif _retries_after_release(run, status) and queries.slot_holder_id(commit.tables, run.schedule_id) is None:
        # The run gave up the slot when it was released. It is queued again, and there is no holder to pass it on.
        pass_slot_to_next_run(commit, run.schedule_id)


def _with_error_times(commit: Commit, run: Run, history: RunHistory) -> Run:
    """Return a run that has become Pending again with the times of its errors, by which `status` finds it."""
    if not commit.has(Feature.RETRYING_WORK):
        return run
    if run.is_delivery or run.is_notification:
        return run  # endpoints and rules have conditions of their own
    error = retried_error(reversed(history.current_attempts()), commit.version)
    if error is None:
        return replace(run, first_error_ms=None, last_error_ms=None)
    if error.n != history.attempts[-1].n:
        return run  # the attempt that has just ended added no error
    # The attempt's own `ended_ms` comes from its worker's clock.
    return replace(run, first_error_ms=run.first_error_ms or commit.now_ms, last_error_ms=commit.now_ms)


def _next_attempt_due_ms(commit: Commit, run: Run, history: RunHistory, requested: RequestedDelay) -> int:
    """Return when a run that has become Pending again may next be claimed.

    This only delays the attempt. The run state machine has already decided that another one is allowed.
    """
    if keeps_turn(run, history.attempts):
        retry_ms = min(run.not_before_ms, commit.now_ms)
    else:
        retry_ms = commit.now_ms + retry_delay_ms(run, history.attempts, requested)
    had_permit = any(attempt.token for attempt in history.attempts)
    if had_permit and commit.has(Feature.DUE_AFTER_REWIND):
        # A permit proves that the run was due. After a clock rewind, its stored due time can be far in the future.
        return retry_ms
    # A run that never had a permit may not be due yet, and must not start early.
    return max(run.not_before_ms, retry_ms)


def _end_time_ms(commit: Commit, run: Run, status: RunStatus) -> int:
    """Return `ended_ms` for a run that is finished or released in its new status.

    Writing the run again does not move that time, unless it turns a release into a result. Retention counts from it.
    A rerun gets a new time, because `_put_run` clears `ended_ms` when the run becomes Pending.
    """
    if run.ended_ms is None:
        return commit.now_ms
    was_finished = run.state in run_states.TERMINAL
    is_finished = status.state in run_states.TERMINAL
    if was_finished != is_finished:
        # A released run has got its result. The stored time is only that of its release.
        return commit.now_ms
    return run.ended_ms


def _retries_after_release(run: Run, status: RunStatus) -> bool:
    """Return whether a released run is about to be retried, because a late report proved that its attempt failed.

    `run` is the row from before the report. An Unknown run has an `ended_ms` only if it was released.
    """
    was_released = run.state is RunState.UNKNOWN and run.ended_ms is not None
    return was_released and status.state is _PENDING


def pass_slot_to_next_run(commit: Commit, schedule_id: str) -> None:
    """Give a schedule's overlap slot to its next queued run, or free it if none is queued.

    Any current holder must already be stored as finished or released. The slot is never free in between, so no new run
    can jump the queue. Unknown runs that a restore left in the queue come before Pending ones, as they may be running.
    """
    next_run_id = commit.cache.next_queued_run(schedule_id)
    commit.set_slot_holder(schedule_id, next_run_id)
    if next_run_id is not None:
        deadlines.note_turn(commit, schedule_id)
