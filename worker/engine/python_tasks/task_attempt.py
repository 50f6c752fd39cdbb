"""The start and end of a task's attempt, wherever the function is called. Imports no Linux-only code."""

import logging
from datetime import UTC, datetime, timedelta

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.python_tasks import task_log
from fencepost.worker.engine.python_tasks.escaping import one_line
from fencepost.worker.engine.python_tasks.signature import BadArguments, Signature
from fencepost.worker.engine.python_tasks.task_result import Result
from fencepost.worker.engine.shifted_time import shifted_local_time
from fencepost.worker.engine.tracked_work.tracking import Role, Tracker
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import (
    AFTER_STOP,
    BACKGROUND,
    CUT_OFF,
    EXPLICIT,
    LISTED,
    PERMANENT,
    RETRY_REQUESTED,
    Claim,
    TaskTarget,
)
from fencepost.worker.protocol.leftover_work import HELPERS
from fencepost.worker.protocol.shared_defaults import unset_tree
from fencepost.worker.task import Run, job_id_of
from fencepost.worker.task_policy import policy_of


def build_run(claim: Claim, token: int, now_ms: int) -> Run:
    """Return the `Run` of a task's attempt that starts now."""
    target = claim.target
    assert isinstance(target, TaskTarget), "engines get targets of their kind"
    timeout_ms = target.timeout_ms
    return Run(
        id=claim.binding.run_id,
        instant=datetime.fromisoformat(claim.scheduled_for),
        idempotency_key=claim.idempotency_key,
        fencing_token=token,
        attempt=claim.binding.attempt,
        deadline=None if timeout_ms is None else datetime.fromtimestamp((now_ms + timeout_ms) / 1000, UTC),
        task=target.task,
        job_id=job_id_of(claim.schedule),
        utc_offset=None if claim.utc_offset_s is UNSET else timedelta(seconds=claim.utc_offset_s),
        _shifted_time=shifted_local_time(claim),
        _retry_on=None if target.retry_on is UNSET else target.retry_on,
        _is_last_attempt=None if claim.is_last_attempt is UNSET else claim.is_last_attempt,
        _excused_delay_ms=None if claim.excused_delay_ms is UNSET else claim.excused_delay_ms,
        _idempotent=None if claim.idempotent is UNSET else claim.idempotent,
        _arguments=target.args,
        _store_result=target.store_result is True,
    )


def declared_idempotent(claim: Claim) -> bool | UnsetType:
    """Return what a claim's task declares in this process's code, for its permit request."""
    declared = policy_of(claim.target.task).idempotent if isinstance(claim.target, TaskTarget) else None
    return UNSET if declared is None else declared


def is_idempotent(claim: Claim) -> bool:
    """Return whether the cluster allows a repeat of a claim's work, and this process's code does not forbid it."""
    return claim.idempotent is True and declared_idempotent(claim) is not False


def accept_arguments(task: Signature, target: TaskTarget, run: task_log.Attempt) -> tuple[dict[str, object], str]:
    """Return the converted arguments and a note on any dropped fields, or raise Refused. Both problems are logged."""
    try:
        arguments = task.convert_arguments(target.args, unset_tree(target))
    except BadArguments as fault:
        task_log.log_failure(run, "refused", str(fault), fault=fault.__cause__ or fault)
        raise Refused(f"task {target.task} does not take these arguments: {fault}") from fault
    if dropped := one_line(task.describe_dropped(target.args)):
        task_log.log(run, dropped, level=logging.WARNING)
    return arguments, dropped


def log_if_failed(
    run: task_log.Attempt, outcome: Outcome, *, postponed: bool, idempotent: bool | None, skip_trackers: bool = False
) -> None:
    """Log an outcome that is neither a success nor a cancellation, for a failure whose exception was not logged.

    A retry that the task asked for (`Result.postponed`) is routine, unless the attempt also timed out or was interrupted.
    """
    if postponed and outcome.before_stop and outcome.reason == "raised":
        task_log.log(run, f"will be retried: {outcome.evidence}", level=logging.INFO)
    elif not outcome.succeeded and outcome.before_stop:
        reason, detail = outcome.reason or "failed", outcome.evidence
        if outcome.permanent and not outcome.retry_excluded:
            reason = PERMANENT
        elif _is_unrequested_failure(outcome):
            is_cut_off = outcome.failure_kind == CUT_OFF
            reason, detail = task_log.describe_unrequested(
                reason, detail, idempotent=idempotent, is_cut_off=is_cut_off, is_excluded=outcome.retry_excluded
            )
        task_log.log_failure(run, reason, detail, tail=outcome.tail, skip_trackers=skip_trackers)


def _is_unrequested_failure(outcome: Outcome) -> bool:
    """Return whether the function was called, and failed without asking for a retry."""
    return outcome.result == "failed" and outcome.failure_kind != RETRY_REQUESTED


def forbid_unrequested_retry(outcome: Outcome) -> Outcome:
    """Apply a task's own `idempotent=False`, which its permit lacks if an isolated process imported newer code."""
    raised_permanent_error = outcome.permanent and not outcome.retry_excluded
    if raised_permanent_error or not _is_unrequested_failure(outcome):
        return outcome
    return replace(outcome, permanent=True, retry_excluded=True, forbids_repeat=True)


def task_ending(result: Result, *, saw_stop: bool) -> Ending:
    """Classify a function's result. `saw_stop`: a stop request reached it or its tracked work."""
    if result.succeeded:
        if saw_stop:
            return Ending.SUCCESS_AFTER_STOP
        return Ending.UNFINISHED if result.unfinished else Ending.COMPLETED
    if result.possibly_completed:
        return Ending.WORK_IN_FLIGHT
    if result.permanent:
        return Ending.PERMANENT
    return Ending.FAILED if result.called else Ending.NOT_STARTED


def awaited_role(ending: Ending, *, is_helper_due: bool) -> Role:
    """Return the lowest role of the tracked work that keeps an attempt open, once its function has finished."""
    if ending is not Ending.COMPLETED:
        return Role.LIBRARY  # a retry, rerun or confirmed cancellation may follow, so everything must have stopped
    return Role.WORK if is_helper_due else Role.POSSIBLE_HELPER


def with_background_work(result: Result, tracker: Tracker) -> Result:
    """Add to a success what became of the work that it left running. The tracker is closed."""
    if result.succeeded and tracker.killed:
        return result.with_note(f"{tracker.killed} was killed")._replace(unfinished=result.unfinished or BACKGROUND)
    return result.with_note(HELPERS + tracker.helpers) if tracker.helpers else result


def task_outcome(result: Result, ending: Ending, cause: StopCause | None, ended_ms: int) -> Outcome:
    """Return the outcome of a function's result, in process or isolated. The evidence names any stop request."""
    if cause is not None and result.succeeded:
        noticed = "after seeing" if ending is Ending.SUCCESS_AFTER_STOP else "without seeing"
        result = result.with_note(f"finished {noticed} the stop request ({cause.value})")
    if cause is not None and ending is Ending.WORK_IN_FLIGHT:
        result = result.with_note(
            f"{result.possibly_completed} was running at the {cause.value}, and may have completed"
        )
    reason = "not_started" if ending is Ending.NOT_STARTED else "raised"
    observed = Outcome(
        succeeded=False, reason=reason, exit_code=None, ended_ms=ended_ms, tail=result.tail, evidence=result.evidence
    )
    if not result.succeeded:
        observed = replace(observed, retry_excluded=result.retry_excluded, failure_kind=_failure_kind(result, cause))
    if ending is Ending.UNFINISHED:
        observed = replace(observed, stop_cause=result.unfinished)
    if ending is Ending.FAILED and result.retry_in_ms is not None:
        observed = replace(observed, retry_in_ms=result.retry_in_ms)
    outcome = apply_verdict(observed, "task", ending, cause)
    if outcome.succeeded and result.returned is not None:
        outcome = replace(outcome, returned=result.returned)
    if outcome.failure_kind == RETRY_REQUESTED:
        outcome = replace(outcome, retry_request=_retry_request(result, cause))
    if outcome.retry_request == AFTER_STOP:
        # Without this field, the owner would take it for an older ledger's `raise_if_cancelled`.
        outcome = replace(outcome, retry_after_ms=0)
    return forbid_unrequested_retry(outcome) if result.forbids_repeat else outcome


def _failure_kind(result: Result, cause: StopCause | None) -> str | None:
    if cause is not None:
        result = result._replace(was_stopped=True)
    if result.requests_retry:
        return RETRY_REQUESTED
    return CUT_OFF if result.was_stopped else None


def _retry_request(result: Result, cause: StopCause | None) -> str:
    if cause is not None or result.was_stopped:
        return AFTER_STOP
    return EXPLICIT if result.asked_for_retry else LISTED
