"""What a run's work reported about itself, and whether it may therefore be complete.

An attempt's state does not tell: work can report success after it was cancelled, interrupted by a timeout or shutdown,
or attested as stopped by an operator. `Attempt.result` keeps that report in every state, as a `WorkResult`:
`succeeded`, `failed`, `not_started` or `unknown`.

Rerunning work that may be complete needs an override. These rules err toward "complete", because that mistake costs the
operator a flag, while the opposite one runs the work twice.

A *permit* is an attempt's right to launch once. A worker records it as *consumed* in its *ledger*, a durable file,
before it launches.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run
from fencepost.runner.checkpoint.states.attempt_commands import NOT_CONSUMED, NOT_STARTED, REFUSED, Command
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER
from fencepost.runner.checkpoint.states.evidence import ALIVE, SUCCEEDED, reason_if_cancelled, reports_of
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.stop_result import STOPPED_EARLY
from fencepost.worker.protocol import (
    INTERRUPTED,
    PERMANENT,
    POSSIBLY_COMPLETE,
    Accept,
    ConfirmStopped,
    Finish,
    Interruption,
    Quiet,
    Report,
)
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK, RETURNED

FAILED: Final = "failed"
HAS_SUCCEEDED: Final = "has_succeeded"
STILL_ALIVE: Final = "still_alive"
_FAILURES: Final[dict[str | None, str]] = {NOT_STARTED: NOT_STARTED, REFUSED: NOT_STARTED, NO_ANSWER: "unknown"}
"""Maps a failure's reason to its `WorkResult`. Any other reason gives `failed`."""
_FAILED_OR_CANCELLED: Final = (AttemptState.FAILED, AttemptState.CANCELLED)


def may_be_complete(attempts: Iterable[Attempt], lost_result: str | None = None) -> bool:
    """Return whether the work of any attempt reported success, so that repeating it needs an override.

    False does not prove that the work is incomplete: attested work may have finished without a report. Unless it is
    idempotent, such a run is never retried, so the operator's request to rerun it is itself the override.

    Args:
        lost_result: a result that no attempt holds: that of one which a restore lost, or a person's resolution.
    """
    if lost_result == SUCCEEDED:
        return True
    for attempt in attempts:
        if reported_result(attempt) == SUCCEEDED:
            return True
        # Before cluster version 5, the result of interrupted work was not stored. It was usually a success.
        if attempt.result is None and attempt.reason == INTERRUPTED:
            return True
    return False


def proved_not_started(attempt: Attempt) -> bool:
    """Return whether the worker proved that a permitted job never started, through no fault of the job.

    Another attempt then repeats nothing, and uses no retry. A refused target does not count: it would probably be
    refused again, so the retry limit must apply.

    Both reasons come only from a report that passed the ledger guards, never from silence or a missing ledger row.
    That proof rests on the failure model: workers are not malicious, and a ledger is never rolled back.
    """
    if attempt.state not in _FAILED_OR_CANCELLED:
        return False
    return attempt.reason in {NOT_CONSUMED, NOT_STARTED}


def left_work_in_flight(attempt: Attempt) -> bool:
    """Return whether a task gave up while a thread or subprocess that it had started continued.

    That is stored as a success, so that a rerun needs an override. Callers that need a real success must exclude it.
    Only the evidence records the difference, so False may also mean that the report was dropped for lack of space.
    """
    return any(report.in_flight for report in reports_of(attempt))


def objections(attempts: Sequence[Attempt], lost_result: str | None = None) -> list[str]:
    """Return the reasons to refuse a rerun: it would repeat completed work, or overlap work that is still running.

    Each has its own override, so all that apply are listed. Only stored reports count here. Workers' polls are not
    replicated, so the commands that rerun or permit work carry that evidence separately.
    """
    reasons = []
    if may_be_complete(attempts, lost_result):
        reasons.append(HAS_SUCCEEDED)
    if any(attempt.reported_status == ALIVE for attempt in attempts):
        reasons.append(STILL_ALIVE)
    return reasons


def is_declared_permanent(run: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run's task raised `PermanentError`, so that a bulk rerun leaves it out by default.

    A failure is also permanent if `retry_on` merely does not list it. Where the cause was not recorded, it counts as
    `PermanentError`, which errs toward not repeating the work.
    """
    if run.reason != PERMANENT:
        return False
    failures = [attempt for attempt in attempts if attempt.reason == PERMANENT]
    if not failures:
        return True
    # Only the last is the run's result. The others came before a rerun.
    return not failures[-1].retry_excluded


def reported_result(attempt: Attempt) -> str | None:
    """Return the `WorkResult` that an attempt's work reported, or None. Unlike `Attempt.result`, it covers older rows."""
    return attempt.result or _result_in_older_row(attempt)


def result_in(report: Command) -> str | None:
    """Return the `WorkResult` that a report gives; None if it says nothing about how the work ended."""
    match report:
        case Finish() if report.succeeded:
            return SUCCEEDED
        case Finish():
            return _FAILURES.get(report.reason, FAILED)
        # If the permit was not consumed, no work ran that could have a result.
        case ConfirmStopped(consumed=True) if report.result is not UNSET:
            return report.result
        case Quiet(interrupted=Interruption(result)):
            return result
        case _:
            return None


def with_result(attempt: Attempt, report: Command, version: int) -> Attempt:
    """Return the attempt with the result in a report, if it has one.

    The report has passed a transition's guards or `evidence.is_trusted`. A stored failure allows no retry, because
    `run_status` decides that by the attempt's state and reason.
    """
    if not isinstance(report, Report):
        return attempt
    result = result_in(report)
    # A success would withdraw the retry that completes idempotent work after a crash.
    if _has_returned(report) and not attempt.idempotent and Feature.EARLY_RESULTS.is_in(version):
        result = SUCCEEDED
    if result is None:
        return attempt
    if not Feature.REPORTED_RESULTS.is_in(version):
        return attempt  # voters of an earlier release store no result, and all voters must store the same row
    # An attempt from a backup also stands for the later ones that the restore lost. A success of any of them counts,
    # but a failure proves nothing, because the next may have succeeded.
    covers_lost_attempts = attempt.reason == RESTORED or report.attempt != attempt.n
    if covers_lost_attempts and result != SUCCEEDED:
        return attempt
    if result == FAILED and attempt.state is AttemptState.QUIESCED and attempt.failure_kind is not None:
        result = "unknown"  # it was cut off, so the failure is not the work's own verdict
    if reported_result(attempt) == SUCCEEDED:
        result = SUCCEEDED  # no later report can undo completed work
    return replace(attempt, result=result)


def _has_returned(report: Report) -> bool:
    """Return whether a task's function has succeeded, and its attempt waits only for the work that it started."""
    return isinstance(report, Accept) and report.execution_id == LEFTOVER_WORK and report.evidence.startswith(RETURNED)


def _result_in_older_row(attempt: Attempt) -> str | None:
    """Derive the result of an attempt that was stored before cluster version 5. Any sign of success comes first."""
    if attempt.state is AttemptState.SUCCEEDED or attempt.reported_status == SUCCEEDED:
        return SUCCEEDED
    cancel_reason = reason_if_cancelled(attempt)
    if cancel_reason == POSSIBLY_COMPLETE:
        return SUCCEEDED
    # An attestation or a later report overwrites `reported_status`, so a success may remain only in the evidence.
    if _evidence_shows_success(attempt):
        return SUCCEEDED
    if attempt.state is AttemptState.FAILED:
        return _FAILURES.get(attempt.reason, FAILED)
    return FAILED if cancel_reason == STOPPED_EARLY else None


def _evidence_shows_success(attempt: Attempt) -> bool:
    """Return whether a worker that may have run the attempt's work has reported its success."""
    for report in reports_of(attempt):
        # `same_ledger` is False only if the report came from a worker or ledger other than the attempt's. That counts
        # after a restore, because any worker may have run a lost attempt.
        if report.same_ledger is False and attempt.reason != RESTORED:
            continue
        if report.code == SUCCEEDED or report.reason == POSSIBLY_COMPLETE:
            return True
    return False
