"""Applies worker reports and missed deadlines. Every report gets a final result, so the worker can stop resending it."""

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply import endpoints
from fencepost.runner.checkpoint.apply.recheck import withdraw_if_refused
from fencepost.runner.checkpoint.apply.write_run import put_attempt, run_with_history, write_transition
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp, ResumeOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt import PROVED_STOPPED
from fencepost.runner.checkpoint.states.attempt_commands import (
    NOT_CONSUMED,
    NOT_STARTED,
    REFUSED,
    Decision,
    Denied,
    Facts,
    Granted,
    Kept,
    Lose,
    Moved,
    PermitExists,
    Resume,
)
from fencepost.runner.checkpoint.states.attempt_guards import is_from_its_ledger
from fencepost.runner.checkpoint.states.attempt_numbers import PER_GENERATION, find_attempt
from fencepost.runner.checkpoint.states.completion import result_in
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED, report_fact
from fencepost.runner.checkpoint.states.former_holders import former_workers
from fencepost.runner.checkpoint.states.retry_backoff import RequestedDelay
from fencepost.runner.checkpoint.states.run import RunHistory
from fencepost.runner.checkpoint.tables import lost_successes
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol import (
    PERMANENT,
    RESOLVED,
    Accept,
    AnyReport,
    CannotTell,
    ConfirmStopped,
    Finish,
    Forfeit,
    Interruption,
    Quiet,
    Report,
)

MAX_NOT_STARTED: Final = 10
"""How many unstarted attempts a run keeps: its first, and the latest ones. The backoff counts up to eight."""

AttemptReport = AnyReport | Lose | Resume
_REASONS: Final = {Forfeit: NOT_CONSUMED, Quiet: PROVED_STOPPED}
_FINAL_REPORTS: Final = (Finish, ConfirmStopped)


def report(commit: Commit, op: ReportOp) -> OpResult:
    """Apply a worker's report, or keep it as evidence if it changes no state.

    An acceptance embedded in a final report is applied first.
    """
    last = op.report
    if op.rejected_by is not UNSET and isinstance(last, Finish) and last.reason == REFUSED:
        last = replace(last, reason=NOT_STARTED)
        return _apply_reports(commit, last.run_id, last.attempt, op.worker, last, rejected_by=op.rejected_by)
    if not isinstance(last, _FINAL_REPORTS) or last.accepted is None:
        return _apply_reports(commit, last.run_id, last.attempt, op.worker, last)
    # Apply the embedded acceptance first, as if it had been sent separately.
    accept = Accept(
        run_id=last.run_id,
        attempt=last.attempt,
        incarnation=last.incarnation,
        ledger=last.ledger,
        execution_id=last.accepted.execution_id,
        started_ms=last.accepted.started_ms,
    )
    return _apply_reports(commit, last.run_id, last.attempt, op.worker, accept, last)


def mark_lost(commit: Commit, op: LoseOp) -> OpResult:
    """Mark an attempt Unknown, or its stop unresolved, and update its run. A webhook attempt finishes instead."""
    return _apply_reports(commit, op.run_id, op.attempt, None, Lose(op.why, op.evidence, op.last_poll or None))


def resume(commit: Commit, op: ResumeOp) -> OpResult:
    """Record that a worker monitors an attempt again after a restart or lost contact; Unknown becomes active again."""
    return _apply_reports(commit, op.run_id, op.attempt, op.worker, Resume(op.incarnation, op.ledger))


def _apply_reports(
    commit: Commit, run_id: str, n: int, worker: str | None, *reports: AttemptReport, rejected_by: str | None = None
) -> OpResult:
    """Apply reports in order to attempt `n`, store any change, and return the result of the last report.

    A missing attempt, or another worker's, yields `no_such_run`. `worker` is None for the owner's own reports.
    A change of state is audited and also updates the run and, for a webhook, its endpoint's health.
    """
    found = run_with_history(commit, run_id)
    first = None if found is None else find_attempt(found[1].attempts, n)
    if found is None or first is None:
        _record_success_for_backfill(commit, run_id, reports[-1])
        if found is not None and worker is not None:
            _keep_report_of_lost_attempt(commit, *found, worker, reports[-1])
        return OpResult("no_such_run")
    (run, history), attempt = found, first
    if worker not in {None, attempt.worker} and attempt.worker and worker not in former_workers(attempt):
        # Hide the attempt from other workers. A placeholder created by a restore has no worker, so
        # any worker may report it.
        return OpResult("no_such_run")
    accepts_host_proof = run.on_unknown == "prove"
    awaited = run.state is RunState.PENDING and n > run.reopened_after
    facts = Facts(
        generation=commit.head.generation,
        worker=worker,
        accepts_host_proof=accepts_host_proof,
        awaited=awaited,
        version=commit.version,
    )
    changed_by: AttemptReport | None = None
    for each in reports:
        before = attempt
        reported, decision = attempt_states.step(before, each, facts, now_ms=commit.now_ms)
        assert reported is not None, "a report makes no attempt disappear"
        attempt = _with_node(reported, each, facts)
        if attempt != before:
            changed_by = each
    if rejected_by is not None and attempt.state is not first.state:
        attempt = replace(attempt, rejected_by=rejected_by)
    if changed_by is not None:
        _store_reported(commit, run, history, attempt, changed_by, _audit_cause(commit, worker, changed_by))
        if run.reopened_after:
            withdraw_if_refused(commit, run_id, history.attempts)
    return _result_of(decision, before, attempt)


def _is_lost_success(commit: Commit, report: AttemptReport) -> bool:
    """Return whether a report on a missing attempt is a success, under a number that an earlier generation could use."""
    if commit.head.restored_ms is None or not isinstance(report, Report):
        return False
    return report.attempt <= (commit.head.generation - 1) * PER_GENERATION and result_in(report) == SUCCEEDED


def _record_success_for_backfill(commit: Commit, run_id: str, report: AttemptReport) -> None:
    """Remember that an occurrence from before a restore succeeded, whether or not it has a run."""
    if commit.has(Feature.BACKFILL_EVIDENCE) and _is_lost_success(commit, report):
        first_later_id = RunCursor((commit.head.restored_ms or 0) + 1, 0, "").first_run_id
        if run_id < first_later_id:
            lost_successes.record(commit.tables, run_id)


def _keep_report_of_lost_attempt(
    commit: Commit, run: Run, history: RunHistory, worker: str, report: AttemptReport
) -> None:
    """Keep a report on an attempt that a restore lost as evidence of the run's last attempt in the backup."""
    restored = [each for each in history.attempts if each.generation < commit.head.generation]
    if not commit.has(Feature.RESTORED_EVIDENCE) or run.is_delivery or not isinstance(report, Report):
        return
    if not restored:
        _keep_lost_success(commit, run, history, report)
        return
    facts = Facts(generation=commit.head.generation, worker=worker, version=commit.version)
    kept = attempt_states.keep_report(restored[-1], report, facts, commit.now_ms)
    if kept != restored[-1]:
        put_attempt(commit, restored[-1], kept, _audit_cause(commit, worker, report))
        withdraw_if_refused(commit, run.run_id, history.attempts)


def _keep_lost_success(commit: Commit, run: Run, history: RunHistory, report: AnyReport) -> None:
    """Record the success of a lost attempt, of a run that has no attempt in the backup."""
    if run.lost_result is None and _is_lost_success(commit, report):
        # The revision stays, because it shows that the run's state comes from the backup.
        commit.db.execute("UPDATE runs SET lost_result = ? WHERE run_id = ?", (SUCCEEDED, run.run_id))
        commit.mark_changed(f"run:{run.run_id}")
        if run.reopened_after or run.backlog == "forced":
            withdraw_if_refused(commit, run.run_id, history.attempts)


def _with_node(attempt: Attempt, report: AttemptReport, facts: Facts) -> Attempt:
    """Return a pod's attempt with the node that its worker reports. A pod never moves, so the first one stays."""
    if attempt.kind != "pod" or attempt.host is not None or not isinstance(report, Report) or report.host is UNSET:
        return attempt
    return replace(attempt, host=report.host) if is_from_its_ledger(attempt, report, facts) else attempt


def _result_of(decision: Decision, before: Attempt, attempt: Attempt) -> OpResult:
    match decision:
        case Moved() | Granted() | PermitExists():
            return OpResult("recorded", again=attempt == before)
        case Denied(reason, _):
            return OpResult("denied", reason.value, detail={"state": before.state.value})
        case Kept() if attempt.kind == "pod" and attempt.state in attempt_states.TERMINAL:
            return OpResult("evidence", RESOLVED)
        case Kept(why):
            return OpResult("evidence", None if why is None else why.value)


def _store_reported(
    commit: Commit, run: Run, history: RunHistory, reported: Attempt, report: AttemptReport, cause: Cause
) -> None:
    """Store the attempt; if its status changed, update the run and, for a finished delivery, endpoint health.

    A retry waits at least the `retry_after_ms` of the report. Its `retry_in_ms` replaces the backoff.
    """
    attempt = find_attempt(history.attempts, reported.n)
    assert attempt is not None, "it was read a moment ago"
    if (reported.state, reported.unresolved) == (attempt.state, attempt.unresolved):
        put_attempt(commit, attempt, reported, cause)  # the run's state is unaffected
        return
    chosen_ms = report.retry_in_ms if isinstance(report, Finish) and report.retry_in_ms is not UNSET else None
    if chosen_ms is not None and commit.has(Feature.POSTPONED_ATTEMPTS):
        reported = replace(reported, postponed=True)
    after, status = run_states.step(history, run_states.Settle(reported), now_ms=commit.now_ms)
    assert status is not None, "a run follows its attempts"
    is_delivery = run.is_delivery
    honours_retry_after = is_delivery or commit.has(Feature.REMOTE_RETRY_AFTER)  # version 1 ignores it for remote jobs
    retry_after_ms = report.retry_after_ms if isinstance(report, Finish) and honours_retry_after else None
    write_transition(commit, run, history, after, cause, requested=RequestedDelay(retry_after_ms or 0, chosen_ms))
    if is_delivery and isinstance(report, Finish):
        endpoints.record_delivery_result(commit, run, reported)
    if reported.reason == NOT_STARTED and status.state is RunState.PENDING and commit.has(Feature.BOUNDED_ATTEMPTS):
        _drop_repeated_failures(commit, run.run_id)


def _drop_repeated_failures(commit: Commit, run_id: str) -> None:
    """Delete a run's `not_started` attempts beyond `MAX_NOT_STARTED`. They use no retry, so nothing else limits them.

    None of them began its work, and the newest attempt stays, so no number is reused.
    Attempts with `rejected_by` stay too, because they name the code versions that the run must avoid.
    """
    failures = [
        each.n
        for each in commit.cache.attempts(run_id)
        if (each.state, each.reason, each.rejected_by) == (AttemptState.FAILED, NOT_STARTED, None)
    ]
    for n in failures[1 : 1 - MAX_NOT_STARTED]:
        commit.cache.delete_attempt(run_id, n)
        commit.mark_changed(f"attempt:{run_id}.{n}")


def _audit_cause(commit: Commit, worker: str | None, report: AttemptReport) -> Cause:
    """Build the actor, operation and details with which a report is audited. Nothing is written."""
    actor, op = worker or commit.voter, str(report.__struct_config__.tag)
    match report:
        case Finish(succeeded=False):
            code = "failed" if report.http_status is None else "http_failed"
            reason = PERMANENT if report.permanent is True else report.reason
            fact = replace(report_fact(report), code=code, reason=reason, ended_at=format_timestamp(report.ended_ms))
        case ConfirmStopped(consumed=True):
            fact = replace(report_fact(report), ended_at=format_timestamp(report.ended_ms))
        case ConfirmStopped():
            fact = replace(report_fact(report), reason=NOT_CONSUMED)
        case Quiet(interrupted=Interruption(ended_ms=ended_ms)):
            fact = replace(report_fact(report), ended_at=format_timestamp(ended_ms))
        case CannotTell() | Lose():
            op, fact = "lose", report_fact(report)
        case Resume():
            op, fact = "resume", Fact("resumed", worker=worker, incarnation=report.incarnation)
        case _:
            return Cause(actor, op, _REASONS.get(type(report)), report.evidence or None)
    return Cause(actor, op, fact.reason, fact=fact)
