"""The fields that each command sets on an attempt, and how a repeated command is recognized by them.

Nothing here decides whether a transition is allowed. `attempt.step` checks the table and its guards, chooses the next
state, and only then calls `with_effects`. A worker's report therefore gets there only from a ledger that holds or held
the attempt, and cannot finish an attempt from before a restore, unless that is a delivery.

Terms:
    permit: the right to launch the attempt once. A fenced attempt has none, and never gets one.
    ledger: a worker's durable record of its attempts. An incarnation is one lifetime of the worker's process.
    unresolved: Cancelling, but the worker is lost or cannot confirm the stop. Like Unknown, this lets an operator
        attest (state on record) that the work has stopped.
    Quiesced: the work has stopped, but its result is unknown.
    delivery: a webhook. Unlike other work it may be repeated, under the same idempotency key.
    consumed: the ledger records that the permit was used, which must precede the launch.
    adopted: another worker has taken over a pod or remote job, without a permit of its own.
"""

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import (
    CANCELLED_BEFORE_LAUNCH,
    CANNOT_TELL,
    EXIT,
    NOT_CONSUMED,
    PROCESS_EXITED,
    PROVED_STOPPED,
    Admit,
    Adopt,
    Attest,
    Cancel,
    Claim,
    Command,
    ConfirmExit,
    Facts,
    Fence,
    Lose,
    Restore,
    Resume,
)
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER, is_from_its_ledger
from fencepost.runner.checkpoint.states.completion import proved_not_started, result_in
from fencepost.runner.checkpoint.states.evidence import GONE, with_reported_liveness
from fencepost.runner.checkpoint.states.former_holders import with_adopter
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.stop_result import cancelled_reason
from fencepost.worker.protocol import (
    BACKGROUND,
    INTERRUPTED,
    MAX_TAIL_BYTES,
    PERMANENT,
    Accept,
    AnyReport,
    CannotTell,
    ConfirmStopped,
    Finish,
    Forfeit,
    HandOver,
    Quiet,
    Report,
)

_CLAIMED = AttemptState.CLAIMED
_CANCELLING = AttemptState.CANCELLING
_UNKNOWN = AttemptState.UNKNOWN
_SUCCEEDED = AttemptState.SUCCEEDED
_FAILED = AttemptState.FAILED
_CANCELLED = AttemptState.CANCELLED
_QUIESCED = AttemptState.QUIESCED

_FOLLOWED_BY_WORKER: Final = (AttemptState.ADMITTED, AttemptState.ACCEPTED, _CANCELLING)


def with_effects(attempt: Attempt, state: AttemptState, command: Command, now_ms: int) -> Attempt:  # noqa: C901, PLR0911, PLR0912 - one case per command
    """Return the attempt in its next `state`, with the fields that the command sets."""
    match command:
        case Admit():
            # The reservation is stored so that a repeated request can be told from a request for a second permit.
            return replace(
                attempt,
                state=state,
                reservation=command.reservation,
                token=command.token,
                admitted_ms=now_ms,
                idempotent=command.idempotent,
            )
        case Accept():
            return replace(attempt, state=state, execution_id=command.execution_id, started_ms=command.started_ms)
        case Finish():
            return _after_finish(attempt, state, command)
        case ConfirmStopped():
            return _after_confirmed_stop(attempt, state, command)
        case Adopt():
            return with_adopter(replace(attempt, state=state), command)
        case Forfeit():
            return replace(attempt, state=state, reason=NOT_CONSUMED, ended_ms=now_ms, unresolved=False)
        case HandOver():
            # This only delays the detection of a lost worker. The attempt keeps its slots.
            return replace(attempt, state=state, handed_over_by=command.by, handed_over_ms=now_ms)
        case Resume():
            # An attempt that is active again drops the reason why it was lost.
            reason = attempt.reason if state is _CANCELLING else None
            return replace(attempt, state=state, reason=reason, handed_over_by=None)
        case CannotTell() | Lose() | Quiet() if attempt.is_delivery:
            # The request is over, but may have arrived. This reason lets a late 2xx still count.
            return replace(attempt, state=state, reason=NO_ANSWER, ended_ms=now_ms)
        case CannotTell() | Lose():
            return _after_loss(attempt, state, command)
        case Quiet():
            return _after_proof_of_stop(attempt, state, command, now_ms)
        case ConfirmExit():
            return replace(
                attempt, state=state, reason=PROCESS_EXITED, unresolved=False, ended_ms=now_ms, reported_status=GONE
            )
        case Fence():
            return replace(attempt, state=state, fenced=True, reason=command.why, ended_ms=now_ms)
        case Cancel():
            return _after_cancel(attempt, state, now_ms)
        case Attest():
            # The statement supersedes an earlier report that the job is alive, which would otherwise block a rerun.
            return replace(attempt, state=state, unresolved=False, ended_ms=now_ms, reported_status=GONE)
        case Restore():
            return _after_restore(attempt, state, now_ms)
        case Claim():
            raise AssertionError("a claim creates an attempt, and never changes one")


def _after_finish(attempt: Attempt, state: AttemptState, finish: Finish) -> Attempt:
    """Record a definite result. `state` is Cancelled only for adopted work that another worker may have stopped."""
    reason = cancelled_reason(result_in(finish)) if state is _CANCELLED else _failure_reason(finish)
    if state is _QUIESCED:
        reason = INTERRUPTED
    # The run then shows this result, because Cancelled would hide that the work ran to its end.
    finished_before_stop = attempt.state is _CANCELLING and state is not _CANCELLED
    # Permanent only because `retry_on` does not list it. A worker may leave either field UNSET.
    # False is stored as None, to match the row of a voter whose release lacks the column.
    retry_excluded = finish.permanent is True and finish.retry_excluded is True and state is not _QUIESCED
    if finish.forbids_repeat is True and attempt.idempotent is not False:
        retry_excluded = False  # its permit predates version 8, so nothing else keeps the run out of bulk reruns
    return replace(
        attempt,
        state=state,
        reason=reason,
        exit_code=finish.exit_code,
        http_status=finish.http_status,
        ended_ms=finish.ended_ms,
        outran_cancel=finished_before_stop,
        retry_excluded=True if retry_excluded else None,
        failure_kind=None if finish.succeeded else finish.failure_kind or None,
        retry_request=finish.retry_request or None,
        killed_processes=finish.killed_processes or None,
        unresolved=False,
        tail=_output_tail(finish),
    )


def _failure_reason(finish: Finish) -> str | None:
    """Return the reason to store for a result; None for a success.

    `_is_repeated_report` uses it too, so that a resent result matches the stored one.
    """
    if finish.succeeded:
        return None
    if finish.permanent is True:
        return PERMANENT  # replaces the reported reason, because the run decides by the reason whether to retry
    return finish.reason or EXIT


def _output_tail(finish: Finish) -> str:
    """Return the end of a failed job's output. Every voter stores it, so its size is bounded whatever was sent."""
    if finish.succeeded:
        return ""
    # Encoding cannot fail: the command's decoder has already rejected text that is not valid Unicode.
    tail = finish.tail.encode()[-MAX_TAIL_BYTES:]
    return tail.decode(errors="ignore")  # the cut may have split a character


def _after_confirmed_stop(attempt: Attempt, state: AttemptState, stop: ConfirmStopped) -> Attempt:
    """Record that cancelled work has stopped. The reason tells whether it never started, quit early or may be done.

    The guards accept an unconsumed permit only on the record of the one incarnation that could have consumed it.
    """
    reason = cancelled_reason(stop.result) if stop.consumed else NOT_CONSUMED
    return replace(
        attempt, state=state, reason=reason, exit_code=stop.exit_code, ended_ms=stop.ended_ms, unresolved=False
    )


def _after_loss(attempt: Attempt, state: AttemptState, command: CannotTell | Lose) -> Attempt:
    """Record that the outcome cannot be confirmed. The work may be running, so the attempt gets no end time.

    `state` is Unknown, or Cancelling if the attempt already was. Neither is retried. A delivery never gets here.
    """
    reason = command.why if isinstance(command, Lose) else CANNOT_TELL
    lost = replace(attempt, state=state, reason=reason, unresolved=attempt.state is _CANCELLING)
    return with_reported_liveness(lost, command)


def _after_proof_of_stop(attempt: Attempt, state: AttemptState, proof: Quiet, now_ms: int) -> Attempt:
    """Record a worker's proof that the work has stopped without a definite result.

    `state` is Cancelled if the attempt was Cancelling. Otherwise it is Quiesced for an interruption or for a proof that
    the schedule accepts, and Unknown for any other proof. The work may be complete, so only an idempotent run retries
    it, and only if it is Quiesced. A delivery never gets here.
    """
    stopped = replace(attempt, state=state, unresolved=False, reported_status=GONE)
    interruption = proof.interrupted
    if interruption is not UNSET:
        # A timeout or shutdown stopped the work. The worker saw that, so it knows when.
        reason = INTERRUPTED if state is AttemptState.QUIESCED else cancelled_reason(interruption.result)
        return replace(stopped, reason=reason, ended_ms=interruption.ended_ms)
    if state is _UNKNOWN:
        # The schedule's `on_unknown` does not accept the proof, so the attempt stays unfinished until it is attested.
        return replace(stopped, reason=CANNOT_TELL)
    return replace(stopped, reason=PROVED_STOPPED, ended_ms=now_ms)


def with_killed_leftovers(attempt: Attempt, command: Command, version: int) -> Attempt:
    """Mark an attempt that was just interrupted because its background processes were killed, for `repeats`.

    The report's own cause is only kept as evidence, which may be dropped later.
    """
    has_killed = isinstance(command, Quiet) and command.stop_cause == BACKGROUND and attempt.state is _QUIESCED
    if has_killed and Feature.UNRETRIED_LEFTOVERS.is_in(version):
        return replace(attempt, failure_kind=BACKGROUND)
    return attempt


def _after_cancel(attempt: Attempt, state: AttemptState, now_ms: int) -> Attempt:
    """Fence an attempt that has no permit. With a permit the work may be running, so only record the stop request."""
    if attempt.state is _CLAIMED:
        return replace(attempt, state=state, fenced=True, reason=CANCELLED_BEFORE_LAUNCH, ended_ms=now_ms)
    # No worker is expected to confirm the stop of Unknown work, so it must remain open to attestation.
    return replace(attempt, state=state, cancelling_ms=now_ms, unresolved=attempt.state is _UNKNOWN)


def _after_restore(attempt: Attempt, state: AttemptState, now_ms: int) -> Attempt:
    """Record that the attempt comes from a backup, which lacks whatever happened to it later."""
    if attempt.is_delivery:
        # A permit may have been granted at any time up to now. The retry waits until that request has timed out too.
        return replace(attempt, state=state, admitted_ms=now_ms)
    # No report can finish an attempt from before a restore, so its cancellation needs an attestation.
    return replace(attempt, state=state, reason=RESTORED, unresolved=state is _CANCELLING)


def is_already_applied(attempt: Attempt, command: Command, facts: Facts) -> bool:  # noqa: C901, PLR0911 - one case per command
    """Return whether the attempt already shows this command's effect.

    Such a command is acknowledged without checking any guard. That is safe because it changes and grants nothing.
    """
    if isinstance(command, Report):
        return _is_repeated_report(attempt, command, facts)
    match command:
        case Admit():
            return False  # its answer is a permit, so a repeat must pass the guards of its own row in the table
        case Adopt() | Attest():
            return False  # each is valid for one revision of the row, so a repeat is denied
        case ConfirmExit():
            return False  # nobody waits for its answer
        case Claim():
            return attempt.state is _CLAIMED and _has_same_claimant(attempt, command)
        case Resume():
            # There is nothing to resume, unless the attempt is Unknown or another incarnation handed it over.
            return attempt.state in _FOLLOWED_BY_WORKER and attempt.handed_over_by in {None, command.incarnation}
        case Lose():
            return _is_lost(attempt, command.why)
        case Fence():
            return attempt.state is AttemptState.NOT_LAUNCHED and command.worker in {None, attempt.worker}
        case Cancel():
            return attempt.state is _CANCELLING
        case Restore():
            return attempt.state is _UNKNOWN and attempt.reason == RESTORED


def _is_repeated_report(attempt: Attempt, report: AnyReport, facts: Facts) -> bool:
    """Return whether a worker's report gives only a status or result that the attempt already records.

    Such a report is dropped, even if its message differs. Missing a repeat is harmless: it then goes through the table.
    """
    match report:
        case Accept():
            # A pod's acceptance is sent again with a new message, to explain why the pod has not started.
            is_pod_status = attempt.kind == "pod" and bool(report.evidence)
            is_recorded = attempt.execution_id == report.execution_id and not is_pod_status
        case Finish():
            state = _SUCCEEDED if report.succeeded else _FAILED
            has_same_result = attempt.state is state and attempt.reason == _failure_reason(report)
            was_cut_off = attempt.state is _QUIESCED and attempt.failure_kind == report.failure_kind
            is_recorded = (has_same_result or was_cut_off) and _has_same_exit(attempt, report)
        case ConfirmStopped():
            is_recorded = attempt.state is _CANCELLED and _has_same_exit(attempt, report)
        case Forfeit():
            is_recorded = proved_not_started(attempt) and attempt.incarnation == report.incarnation
        case HandOver():
            is_recorded = attempt.handed_over_by == report.by
        case Quiet():
            is_same_interruption = report.interrupted is not UNSET and attempt.ended_ms == report.interrupted.ended_ms
            is_recorded = attempt.reason == PROVED_STOPPED or is_same_interruption
        case CannotTell():
            return _is_repeated_cannot_tell(attempt, report, facts)
    # The same content from another ledger is a new report, which must not be acknowledged as applied.
    return is_recorded and is_from_its_ledger(attempt, report, facts)


def _is_repeated_cannot_tell(attempt: Attempt, report: CannotTell, facts: Facts) -> bool:
    """Return whether the attempt's worker has already reported that it cannot observe the outcome.

    While it is Unknown, the ledger is not compared: True changes nothing, and a report with a new status must still pass the ledger checks.
    """
    if report.process_exited is True and attempt.reason == PROCESS_EXITED:
        return is_from_its_ledger(attempt, report, facts)
    if facts.worker != attempt.worker or not _is_lost(attempt, CANNOT_TELL):
        return False
    # The job may have been found alive or gone since. That decides whether it can be attested, so it must be stored.
    updated = with_reported_liveness(attempt, report)
    return updated.reported_status == attempt.reported_status


def _has_same_claimant(attempt: Attempt, claim: Claim) -> bool:
    """Return whether a claim names the attempt's own worker process. No other may be told that it has the attempt."""
    return (
        attempt.worker == claim.worker and attempt.incarnation == claim.incarnation and attempt.ledger == claim.ledger
    )


def _has_same_exit(attempt: Attempt, report: Finish | ConfirmStopped) -> bool:
    """Return whether a report gives the recorded exit code and end time. One that differs is new evidence."""
    return attempt.exit_code == report.exit_code and attempt.ended_ms == report.ended_ms


def _is_lost(attempt: Attempt, reason: str) -> bool:
    """Return whether the attempt is already Unknown or unresolved for this reason. Another reason is new evidence."""
    is_unconfirmed = attempt.state is _UNKNOWN or attempt.unresolved
    return is_unconfirmed and attempt.reason == reason
