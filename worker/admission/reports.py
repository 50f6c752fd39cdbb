"""Pure functions that map ledger rows to reports, and the owner's answers to ledger commands."""

from typing import Final, TypedDict

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.worker.ledger.row import (
    MAX_EVIDENCE,
    Acknowledge,
    AcknowledgeAccept,
    Command,
    LedgerRow,
    RecordPermit,
    RowState,
)
from fencepost.worker.protocol import (
    Accept,
    Acceptance,
    Answer,
    AnyReport,
    CannotTell,
    ConfirmStopped,
    FenceRequest,
    Finish,
    Forfeit,
    Held,
    Interruption,
    Phase,
    Quiet,
)
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK
from fencepost.worker.protocol.offers import SUPERSEDED

PendingReport = AnyReport | FenceRequest
"""A message that the worker repeats until it gets a final answer."""

FINAL: Final = frozenset({"recorded", "evidence", "no_such_run"})
SHORT_RUN_MS: Final = 100
"""Work that finishes within this time needs one report, which includes the acceptance."""
RETRYABLE_DENIALS: Final = frozenset({"not_due", "frozen", SUPERSEDED})  # such a permit may be granted later


def key_of(report: PendingReport) -> tuple[str, int]:
    """Return the run ID and attempt number of a report."""
    if isinstance(report, FenceRequest):
        return report.binding.run_id, report.binding.attempt
    return report.run_id, report.attempt


def pending_reports(row: LedgerRow) -> tuple[PendingReport, ...]:
    """Return a row's unacknowledged reports, in sending order.

    A fenced row first requests a fence, which proves that no permit exists; if one does, the row forfeits it. After a
    stop request the permit is known to exist, and the outcome is reported as a confirmed stop, unless the stop did
    not decide it. A final report includes any unacknowledged acceptance.
    """
    if row.answer is not None:
        return ()
    if is_abandoned_offer(row):
        return (FenceRequest(row.binding),)
    return _reports_by_state(row)


def _reports_by_state(row: LedgerRow) -> tuple[PendingReport, ...]:
    match row.state:
        case RowState.RESERVED | RowState.CONSUMED | RowState.DISCARDED:
            return ()
        case RowState.ACCEPTED:
            return _accept_reports(row)
        case RowState.ENDED:
            before_stop = row.stop_noted_ms is None or (row.outcome is not None and row.outcome.before_stop)
            return (_finish_report(row) if before_stop else _stop_report(row, consumed=True),)
        case RowState.FENCED:
            return (_fenced_report(row),)
        case RowState.LOST:
            return (*_accept_reports(row), _quiet_report(row) if row.quiet else _cannot_tell_report(row))


def is_abandoned_offer(row: LedgerRow) -> bool:
    """Return whether an offer will never launch, but may have a permit (`abandoned_offers`)."""
    return row.offered and row.state is not RowState.RESERVED


def is_short_run(report: PendingReport) -> bool:
    """Return whether a report gives the result of work that took at most `SHORT_RUN_MS`."""
    if type(report) is not Finish or report.accepted is None:
        return False
    return report.ended_ms - report.accepted.started_ms <= SHORT_RUN_MS


def report_delay_s(row: LedgerRow, now_ms: int) -> float:
    """Return how long to delay an `Accept`, so that a short run can include it in its final report."""
    if row.state is not RowState.ACCEPTED or row.receipt is None:
        return 0.0
    age_ms = now_ms - row.receipt.started_ms
    return (SHORT_RUN_MS - age_ms) / 1000 if 0 <= age_ms < SHORT_RUN_MS else 0.0  # no delay if the clock stepped back


def last_report(row: LedgerRow) -> PendingReport:
    """Return the final report of an acknowledged row. Resending it has no effect."""
    assert row.answer is not None, "the row has no final answer"
    return pending_reports(replace(row, answer=None))[-1]


def status_report(row: LedgerRow, status: str, node: str) -> Accept:
    """Return a repeated `Accept` for a pod. The owner adds `status` to the attempt's evidence, and records `node`."""
    (accept,) = _accept_reports(replace(row, accept_answered=False))
    return replace(accept, evidence=status[:MAX_EVIDENCE], host=node or UNSET)


def leftover_report(row: LedgerRow, evidence: str) -> Accept:
    """Return the report that a task waits for leftover work. Send it only after the attempt's own acceptance."""
    return replace(status_report(row, evidence, node=""), execution_id=LEFTOVER_WORK)


def command_for_answer(report: PendingReport, answer: Answer) -> Command | None:
    """Return the ledger command that records an answer, or None if the report must be repeated.

    A fence request or forfeit that does not settle the attempt instead records whether a permit exists.
    """
    if isinstance(report, Accept):
        return AcknowledgeAccept()  # not retried even if denied: the final report supersedes it
    if answer.kind in FINAL:
        return Acknowledge(answer.kind)
    if isinstance(report, FenceRequest):
        return Acknowledge("fenced") if answer.kind == "fenced" else RecordPermit(exists=True)
    if isinstance(report, Forfeit):
        return RecordPermit(exists=False)  # denied: request the fence again to learn the permit's state
    return None


def poll_entry(row: LedgerRow, incarnation: str, *, resumed: bool = False, unverified: bool = False) -> Held:
    """Return a row's poll entry: its phase, and whether this incarnation can observe the work or its result.

    Args:
        resumed: this incarnation has reattached to work that an earlier one launched.
        unverified: it has not seen that work running.
    """
    phase: Phase = _launch_phase(row) if row.outcome is None else "ended"
    observable = (phase == "ended" or row.state is RowState.FENCED) or (
        row.state is not RowState.LOST and (resumed or row.binding.incarnation == incarnation)
    )
    return Held(row.binding.run_id, row.binding.attempt, phase=phase, observable=observable, unverified=unverified)


class _ReportIdentity(TypedDict):
    run_id: str
    attempt: int
    incarnation: str
    ledger: str


def _report_identity(row: LedgerRow) -> _ReportIdentity:
    """Return the fields that identify the attempt in every report."""
    binding = row.binding
    return _ReportIdentity(
        run_id=binding.run_id, attempt=binding.attempt, incarnation=binding.incarnation, ledger=binding.ledger
    )


def _launch_phase(row: LedgerRow) -> Phase:
    """Return the furthest launch step that a row reached."""
    if row.receipt is not None:
        return "accepted"
    return "consumed" if row.consumed_ms is not None else "reserved"


def _pending_acceptance(row: LedgerRow) -> Acceptance | None:
    """Return the engine's acceptance of the attempt if the owner has not yet acknowledged it."""
    if row.receipt is None or row.accept_answered:
        return None
    return Acceptance(row.receipt.execution_id, row.receipt.started_ms)


def _accept_reports(row: LedgerRow) -> tuple[Accept, ...]:
    """Return the row's pending report that the engine accepted the job, or an empty tuple."""
    accepted = _pending_acceptance(row)
    if accepted is None:
        return ()
    return (Accept(**_report_identity(row), execution_id=accepted.execution_id, started_ms=accepted.started_ms),)


def _finish_report(row: LedgerRow) -> Finish:
    """Build the final report of a row that has an outcome, including any unacknowledged acceptance."""
    outcome = row.outcome
    assert outcome is not None, "an ended row has an outcome"
    return Finish(
        **_report_identity(row),
        evidence=outcome.evidence[:MAX_EVIDENCE],
        succeeded=outcome.succeeded,
        reason=outcome.reason,
        exit_code=outcome.exit_code,
        ended_ms=outcome.ended_ms,
        tail=outcome.tail,
        accepted=_pending_acceptance(row),
        http_status=outcome.http_status,
        retry_after_ms=outcome.retry_after_ms,
        permanent=outcome.permanent or UNSET,
        retry_excluded=outcome.retry_excluded or UNSET,
        failure_kind=outcome.failure_kind or UNSET,
        forbids_repeat=outcome.forbids_repeat or UNSET,
        retry_request=outcome.retry_request or UNSET,
        stop_cause=outcome.stop_cause or UNSET,
        killed_processes=outcome.killed_processes or UNSET,
        retry_in_ms=UNSET if outcome.retry_in_ms is None else outcome.retry_in_ms,
        host=outcome.host or UNSET,
        returned=outcome.returned,
    )


def _stop_report(row: LedgerRow, *, consumed: bool) -> ConfirmStopped:
    """Build the confirmation of a stop request: the attempt either never launched or has finished."""
    outcome, noted_ms = row.outcome, row.stop_noted_ms
    assert noted_ms is not None, "a stop was noted"
    if outcome is None:
        evidence = f"fenced in the ledger before its permit was consumed: {row.evidence}"
    elif outcome.result == "unknown" and row.kind == "pod":
        evidence = _with_history(outcome.evidence, row)
    elif outcome.in_flight:
        evidence = f"gave up after the stop request, without a result. {outcome.evidence}"
    else:
        result = "success" if outcome.succeeded or outcome.result == "succeeded" else f"failure ({outcome.reason})"
        evidence = f"finished after the stop request; its own result was {result}. {outcome.evidence}"
    return ConfirmStopped(
        **_report_identity(row),
        evidence=evidence.strip()[:MAX_EVIDENCE],
        consumed=consumed,
        exit_code=outcome.exit_code if outcome is not None else None,
        ended_ms=outcome.ended_ms if outcome is not None else noted_ms,
        accepted=_pending_acceptance(row),
        result=UNSET if outcome is None or outcome.result is None else outcome.result,
        in_flight=(outcome is not None and outcome.in_flight) or UNSET,
        host=UNSET if outcome is None else outcome.host or UNSET,
    )


def _cannot_tell_report(row: LedgerRow) -> CannotTell:
    """Build the report of lost work that has no proof of stop."""
    return CannotTell(
        **_report_identity(row),
        evidence=_with_history(row.evidence, row),
        alive=row.alive,
        process_exited=row.process_exited or UNSET,
        never_launched=row.never_launched or UNSET,
    )


def _quiet_report(row: LedgerRow) -> Quiet:
    """Build the report of work that has stopped without a definite result: it was interrupted, or lost."""
    report, outcome = Quiet(**_report_identity(row), evidence=_with_history(row.evidence, row)), row.outcome
    if outcome is None:
        return replace(report, never_launched=row.never_launched or UNSET)
    interrupted = Interruption(outcome.result or "unknown", outcome.ended_ms)
    return replace(
        report,
        interrupted=interrupted,
        stop_cause=outcome.stop_cause or UNSET,
        in_flight=outcome.in_flight or UNSET,
        host=outcome.host or UNSET,
    )


def _with_history(evidence: str, row: LedgerRow) -> str:
    """Append the row's earlier observations, which get up to half of the space."""
    if not row.history:
        return evidence
    observations = "; ".join(text for _, text in sorted(row.history.items(), reverse=True))
    earlier = f"; earlier: {observations}"[: MAX_EVIDENCE // 2]
    return evidence[: MAX_EVIDENCE - len(earlier)] + earlier


def _fenced_report(row: LedgerRow) -> PendingReport:
    """Return the report for an attempt barred from launching.

    It confirms a requested stop, or else forfeits a known permit, or else asks that no permit is ever granted.
    """
    if row.stop_noted_ms is not None:
        return _stop_report(row, consumed=False)
    if not row.permit_known:
        return FenceRequest(row.binding)
    return Forfeit(**_report_identity(row), evidence=row.evidence)
