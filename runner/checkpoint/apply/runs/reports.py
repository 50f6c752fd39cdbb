"""Applies reports on attempts, so that their states reflect only confirmed evidence.

A report comes from a worker, or from the *owner*, the leading voter, when it loses or regains contact with the work.
It may be late, repeated, or from a worker that never had the attempt. `states.attempt` decides whether it changes the
attempt's state, and accepts a result only from a worker's ledger that observed the work. A late or unproven report is
kept as *evidence*: it changes no state, but can block an attestation or a rerun. Keeping a report also answers it, so
that its worker can stop resending it.

Restoring a backup starts a new *generation* and loses the attempts made after that backup. Their workers may still
report on them. Such reports are kept too, because they can be the only sign that a rerun would repeat work.

`commit.has(feature)` keeps an old command on the rules of its cluster version: replaying it must write the same rows.

A *ledger* is a worker's durable record of its attempts. An *attestation* is an operator's statement that work has
stopped. A *delivery* is a run that sends a webhook.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.outstanding import contradictions
from fencepost.runner.checkpoint.apply.rerun.recheck import withdraw_if_not_idempotent, withdraw_if_refused
from fencepost.runner.checkpoint.apply.runs.return_values import store_returned
from fencepost.runner.checkpoint.apply.runs.write_run import (
    put_attempt,
    run_with_history,
    with_effective_setting,
    write_transition,
)
from fencepost.runner.checkpoint.apply.webhooks import endpoints
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp, ResumeOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt_commands import (
    NOT_CONSUMED,
    NOT_STARTED,
    PROCESS_EXITED,
    PROVED_STOPPED,
    REFUSED,
    ConfirmExit,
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
from fencepost.runner.checkpoint.states.postponements import is_excused
from fencepost.runner.checkpoint.states.repeats import is_interruption
from fencepost.runner.checkpoint.states.retry_backoff import NO_REQUEST, RequestedDelay
from fencepost.runner.checkpoint.states.run import RunHistory
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.recovery import lost_successes
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import MAX_MOVE_MS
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
"""How many unstarted attempts a run keeps. Their number sets the backoff, so this must let that reach its maximum."""

AttemptReport = AnyReport | Lose | Resume | ConfirmExit
_AUDIT_REASONS: Final = {Forfeit: NOT_CONSUMED, Quiet: PROVED_STOPPED}
_FINAL_REPORTS: Final = (Finish, ConfirmStopped)


def report(commit: Commit, op: ReportOp) -> OpResult:
    """Apply a worker's report, or keep it as evidence if it changes no state."""
    sent = op.report
    if op.rejected_by is not UNSET and isinstance(sent, Finish) and sent.reason == REFUSED:
        # The worker's code refused the call before starting it, and the owner found that another code version may
        # accept it. `not_started` uses no retry, so the run does not fail in the middle of a rolling deployment.
        not_started = replace(sent, reason=NOT_STARTED)
        return _apply_reports(
            commit, sent.run_id, sent.attempt, [not_started], worker=op.worker, rejected_by=op.rejected_by
        )
    if not isinstance(sent, _FINAL_REPORTS) or sent.accepted is None:
        return _apply_reports(commit, sent.run_id, sent.attempt, [sent], worker=op.worker)

    # Short work reports its start together with its result. The start must be applied first: a finished attempt
    # would keep it only as evidence, and have no execution ID or start time.
    accept = Accept(
        run_id=sent.run_id,
        attempt=sent.attempt,
        incarnation=sent.incarnation,
        ledger=sent.ledger,
        execution_id=sent.accepted.execution_id,
        started_ms=sent.accepted.started_ms,
    )
    return _apply_reports(commit, sent.run_id, sent.attempt, [accept, sent], worker=op.worker)


def mark_lost(commit: Commit, op: LoseOp) -> OpResult:
    """Record that the owner can no longer confirm an attempt's outcome.

    The work may still be running, so the attempt becomes Unknown, or stays Cancelling and becomes unresolved. Neither is
    retried. Only a webhook, which may be sent twice, finishes instead, once its request can no longer be in flight.
    The owner may be mistaken or late: a finished attempt keeps its result, and an Unknown one still accepts a result.
    """
    lose = Lose(why=op.why, evidence=op.evidence, last_poll=op.last_poll or None)
    return _apply_reports(commit, op.run_id, op.attempt, [lose], worker=None)


def resume(commit: Commit, op: ResumeOp) -> OpResult:
    """Record that an attempt's own worker monitors it again, after a restart or lost contact.

    An Unknown attempt can become active again. That launches nothing: the worker follows work that it already has.
    `states.attempt` denies that for another ledger, after a restore, or if the attempt's slots were released.
    """
    resumed = Resume(incarnation=op.incarnation, ledger=op.ledger)
    return _apply_reports(commit, op.run_id, op.attempt, [resumed], worker=op.worker)


def _apply_reports(
    commit: Commit,
    run_id: str,
    n: int,
    reports: Sequence[AttemptReport],
    *,
    worker: str | None,
    rejected_by: str | None = None,
) -> OpResult:
    """Apply one or more reports in order to attempt `n`, store any change, and return the result of the last report.

    Only the `Accept` that `report` extracts can precede the last one. Its decision can be ignored, because the final
    report must pass its own guards, and needs no recorded start.

    Args:
        worker: the authenticated sender; None for the owner.
        rejected_by: the code version that refused the call, which the run's later attempts avoid.
    """
    found = run_with_history(commit, run_id)
    if found is None:
        _record_success_for_backfill(commit, run_id, reports[-1])
        return OpResult("no_such_run")
    run, history = with_effective_setting(*found, commit.cache.schedule_of(found[0]).spec)
    stored = find_attempt(history.attempts, n)
    if stored is None:
        _record_success_for_backfill(commit, run_id, reports[-1])
        if worker is not None:
            _keep_report_of_lost_attempt(commit, run, history, worker, reports[-1])
        return OpResult("no_such_run")
    if not _may_report(worker, stored):
        # The same answer as for a missing attempt, so that a worker learns nothing about the work of others.
        return OpResult("no_such_run")

    facts = _report_facts(commit, run, history, reports[-1], n, worker)
    attempt, changed_by, result = _step_reports(stored, reports, facts, commit.now_ms)
    # A refusal that was repeated, or only kept as evidence, must not rule out a code version.
    if rejected_by is not None and attempt.state is not stored.state:
        attempt = replace(attempt, rejected_by=rejected_by)

    # A report that changed nothing writes nothing, so resending one is harmless.
    if changed_by is not None:
        cause = _audit_cause(commit, worker, changed_by)
        _store_reported(commit, run, history, attempt, report=changed_by, cause=cause)
    contradictions.note_report(commit, run, (stored, attempt), reports[-1], facts)
    if changed_by is not None:
        _recheck_waiting(commit, run, history.attempts)
    return result


def _step_reports(
    attempt: Attempt, reports: Sequence[AttemptReport], facts: Facts, now_ms: int
) -> tuple[Attempt, AttemptReport | None, OpResult]:
    """Return the attempt after these reports, the last one that changed it, and the answer. Nothing is stored."""
    changed_by: AttemptReport | None = None
    for each in reports:
        before = attempt
        reported, decision = attempt_states.step(before, each, facts, now_ms=now_ms)
        assert reported is not None, "a report never deletes an attempt"
        attempt = _with_node(reported, each, facts)
        if attempt != before:
            changed_by = each
    if (exited := _after_exit(attempt, reports[-1], facts, now_ms)) is not None:
        attempt, decision, changed_by = exited, Moved(), ConfirmExit(exited.ledger)
    return attempt, changed_by, _result_of(decision, before, attempt)


def _recheck_waiting(commit: Commit, run: Run, known: Sequence[Attempt]) -> None:
    """Withdraw a waiting rerun or retry that a report has ruled out. The callees reload the run.

    Args:
        known: the attempts from before the report, which tell what evidence is new.
    """
    if run.idempotent is False:
        # The request for a retry may be outdated, or an attempt that never started may follow one that did.
        withdraw_if_not_idempotent(commit, run.run_id)
    if run.reopened_after or run.idempotent:
        withdraw_if_refused(commit, run.run_id, known)  # the earlier work may turn out to be running or complete


def _after_exit(attempt: Attempt, report: AttemptReport, facts: Facts, now_ms: int) -> Attempt | None:
    """Return the attempt as Quiesced if the exit of its process is enough for that; otherwise None.

    The report itself has been applied. Both steps are stored as one, so a run that is retried is never seen Unknown.
    """
    if not isinstance(report, CannotTell) or report.process_exited is not True or report.alive:
        return None
    exited, decision = attempt_states.step(attempt, ConfirmExit(report.ledger), facts, now_ms=now_ms)
    return exited if isinstance(decision, Moved) else None


def _may_report(worker: str | None, attempt: Attempt) -> bool:
    """Return whether a sender's report is considered at all. The state machine then decides what it proves."""
    if worker is None or worker == attempt.worker:
        return True
    if not attempt.worker:
        # A restore created this placeholder for a launch that may have followed the backup, on any worker.
        # It matches no ledger, so no report can finish it or cause a retry.
        return True
    # A worker whose attempt another has adopted may only have been partitioned, and may have seen the result.
    return worker in former_workers(attempt)


def _report_facts(
    commit: Commit, run: Run, history: RunHistory, report: AttemptReport, n: int, worker: str | None
) -> Facts:
    """Collect the state outside attempt `n` that decides what a report on it proves."""
    # A host's proof shows that the work has stopped, not what it did. It replaces an attestation only by this policy.
    accepts_host_proof = run.on_unknown == "prove"
    # A webhook's late success can make a waiting retry unnecessary. It must not cancel a rerun requested since.
    awaited = run.state is RunState.PENDING and n > run.reopened_after
    # A notification is sent at least once, whatever its target.
    by_default = commit.has(Feature.NOT_IDEMPOTENT_BY_DEFAULT) and not run.is_notification
    return Facts(
        generation=commit.head.generation,
        worker=worker,
        accepts_host_proof=accepts_host_proof,
        idempotent=run.idempotent is True,
        is_interruption=isinstance(report, Finish) and is_interruption(history.policy, report, by_default=by_default),
        awaited=awaited,
        version=commit.version,
    )


def _with_node(attempt: Attempt, report: AttemptReport, facts: Facts) -> Attempt:
    """Return a pod's attempt with the Kubernetes node that its worker reports, which is not known at the claim."""
    if attempt.kind != "pod":
        return attempt
    if attempt.host is not None:
        return attempt  # a pod never moves
    if not isinstance(report, Report) or report.host is UNSET:
        return attempt
    if not is_from_its_ledger(attempt, report, facts):
        # Attesting that a host is down covers its attempts, so a wrong node could get a running pod attested.
        return attempt
    return replace(attempt, host=report.host)


def _store_reported(
    commit: Commit, run: Run, history: RunHistory, reported: Attempt, *, report: AttemptReport, cause: Cause
) -> None:
    """Store an attempt that `report` changed, with the effects on its run and on a webhook's endpoint."""
    stored = find_attempt(history.attempts, reported.n)
    assert stored is not None, "the reported attempt comes from this history"
    if reported.state is stored.state and reported.unresolved == stored.unresolved:
        # Only evidence or details changed. The run is left alone: it may have finished, and would refuse a step.
        put_attempt(commit, stored, reported, cause)
        return

    requested = _requested_delay(commit, run, report)
    if requested.exactly_ms is not None and commit.has(Feature.POSTPONED_ATTEMPTS):
        # The task chose to wait, which must not lengthen the backoff of its later failures.
        reported = replace(reported, postponed=True)
    if is_excused(
        commit.cache.schedule_of(run).spec.retry, reported, history.current_attempts(), requested.exactly_ms or 0
    ):
        reported = replace(reported, excused=True)
    after, status = run_states.step(history, run_states.Settle(reported), now_ms=commit.now_ms)
    # Only a finished run refuses `Settle`. Its attempts are finished too, and a report changes the state of such an
    # attempt only while its run is Pending (`awaited`).
    assert status is not None, "a run accepts every change of an attempt's state"
    write_transition(commit, run, history, after, cause, requested=requested)

    if isinstance(report, Finish) and reported.state is AttemptState.SUCCEEDED:
        store_returned(commit, run, report)
    # Only a result counts toward the circuit breaker. A lost worker shows nothing about the endpoint.
    if run.is_delivery and isinstance(report, Finish):
        endpoints.record_delivery_result(commit, run, reported)
    retries_failed_start = reported.reason == NOT_STARTED and status.state is RunState.PENDING
    if retries_failed_start and commit.has(Feature.BOUNDED_ATTEMPTS):
        _drop_repeated_failures(commit, run.run_id)


def _requested_delay(commit: Commit, run: Run, report: AttemptReport) -> RequestedDelay:
    """Return the retry delay that the work asked for.

    It adds no retry: `write_transition` uses it only if the retry policy has returned the run to Pending.
    """
    if not isinstance(report, Finish):
        return NO_REQUEST
    # A `Retry-After` header sets a minimum. Cluster version 1 honours it only for webhooks, not for remote jobs.
    at_least_ms = 0
    if run.is_delivery or commit.has(Feature.REMOTE_RETRY_AFTER):
        at_least_ms = report.retry_after_ms or 0
    # A task that raises `RetryLater` replaces the backoff.
    exactly_ms = None if report.retry_in_ms is UNSET else report.retry_in_ms
    return RequestedDelay(at_least_ms=at_least_ms, exactly_ms=exactly_ms)


def _drop_repeated_failures(commit: Commit, run_id: str) -> None:
    """Delete a run's `not_started` attempts beyond `MAX_NOT_STARTED`. They use no retry, so nothing else limits them.

    None of them began its work, so no record of a launch is lost. A permit request for a deleted attempt is denied.
    """
    numbers = []
    for attempt in commit.cache.attempts(run_id):
        failed_to_start = attempt.state is AttemptState.FAILED and attempt.reason == NOT_STARTED
        # An attempt with `rejected_by` stays, because it names a code version that the run must avoid.
        if failed_to_start and attempt.rejected_by is None:
            numbers.append(attempt.n)

    # The first shows when the problem began. The newest determines the next attempt number, so none is reused.
    newest_kept = MAX_NOT_STARTED - 1
    for n in numbers[1:-newest_kept]:
        commit.cache.delete_attempt(run_id, n)
        commit.mark_changed(f"attempt:{run_id}.{n}")


def _result_of(decision: Decision, before: Attempt, attempt: Attempt) -> OpResult:
    """Return the answer to a report, given the decision on it and the attempt before and after it.

    The worker takes `recorded` and `evidence` as final. The owner answers only after the command has committed, so a
    failover cannot lose a report that the worker has stopped resending.
    """
    match decision:
        case Moved() | Granted() | PermitExists():  # a report never gets the last two
            return OpResult("recorded", again=attempt == before)
        case Denied(reason, _):
            return OpResult("denied", reason.value, detail={"state": before.state.value})
        case Kept() if attempt.kind == "pod" and attempt.state in attempt_states.TERMINAL:
            # A worker keeps the pod of an uncertain attempt. This one is finished or attested, so it may be deleted.
            return OpResult("evidence", RESOLVED)
        case Kept(why):
            return OpResult("evidence", None if why is None else why.value)


def _audit_cause(commit: Commit, worker: str | None, report: AttemptReport) -> Cause:
    """Return the actor, operation and details of a report's audit event, without writing it.

    Audit events are compared between voters, so changing any of these values requires a new `Feature`.
    """
    actor = worker or commit.voter
    op = str(report.__struct_config__.tag)  # the report's name in the worker protocol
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
            op = "lose"
            fact = report_fact(report)
        case ConfirmExit():
            op = "quiet"
            fact = Fact(op, PROCESS_EXITED)
        case Resume():
            op = "resume"
            fact = Fact("resumed", worker=worker, incarnation=report.incarnation)
        case _:
            return Cause(actor, op, why=_AUDIT_REASONS.get(type(report)), evidence=report.evidence or None)
    return Cause(actor, op, why=fact.reason, fact=fact)


def _is_lost_success(commit: Commit, report: AttemptReport) -> bool:
    """Return whether a report on a missing attempt is the success of one that a restore may have lost.

    Its sender cannot be verified. That is safe, because callers use it only to keep work from being repeated.
    """
    if commit.head.restored_ms is None or not isinstance(report, Report):
        return False
    # Each generation adds a block of attempt numbers. One in the current block was not issued before the restore.
    highest_earlier_number = (commit.head.generation - 1) * PER_GENERATION
    if report.attempt > highest_earlier_number:
        return False
    return result_in(report) == SUCCEEDED


def _record_success_for_backfill(commit: Commit, run_id: str, report: AttemptReport) -> None:
    """Remember a success that a restore lost, so that even a forced backfill needs an override to repeat it.

    The run may have no row. Its ID is derived from the occurrence, so the backfill can still look it up.
    Beyond `lost_successes.MAX_ROWS`, the earliest occurrences are forgotten, and `--force` alone repeats them.
    """
    if not commit.has(Feature.BACKFILL_EVIDENCE) or not _is_lost_success(commit, report):
        return
    assert commit.head.restored_ms is not None, "only a restore loses a success"
    # Run IDs sort by scheduled time. An occurrence after the restore is not one that the restore lost.
    # The failure model assumes that the restoring host's clock was not behind the lost cluster's time.
    # `shift` can start a run before its scheduled time, and the backup may lack the schedule that has it.
    last_ms = commit.head.restored_ms + (MAX_MOVE_MS if commit.has(Feature.SHIFT) else 0)
    first_later_id = RunCursor(at_ms=last_ms + 1, rank=0, id="").first_run_id
    if run_id < first_later_id:
        if commit.has(Feature.RESOLUTIONS) and not lost_successes.contains(commit.tables, run_id):
            contradictions.note_lost_success(commit, run_id)
        lost_successes.record(commit.tables, run_id)


def _keep_report_of_lost_attempt(
    commit: Commit, run: Run, history: RunHistory, worker: str, report: AttemptReport
) -> None:
    """Keep a report on an attempt that a restore lost, as evidence on the run's last attempt from before the restore.

    The lost permit cannot be verified, so the report finishes no attempt. A reported success makes a rerun need an
    override. So does a job that is reported as running, until it is reported as stopped or is attested.
    """
    if not commit.has(Feature.RESTORED_EVIDENCE) or not isinstance(report, Report):
        return
    if run.is_delivery:
        return  # a webhook may be sent twice, so a restore simply retries it
    restored = [attempt for attempt in history.attempts if attempt.generation < commit.head.generation]
    if not restored:
        _keep_lost_success(commit, run, history, report)
        return

    last_restored = restored[-1]
    facts = Facts(generation=commit.head.generation, worker=worker, version=commit.version)
    kept = attempt_states.keep_report(last_restored, report, facts, commit.now_ms)
    if kept != last_restored:
        put_attempt(commit, last_restored, kept, _audit_cause(commit, worker, report))
        contradictions.note_report(commit, run, (last_restored, kept), report, facts)
        # A rerun may be waiting that was requested without this evidence.
        withdraw_if_refused(commit, run.run_id, history.attempts)


def _keep_lost_success(commit: Commit, run: Run, history: RunHistory, report: AnyReport) -> None:
    """Record a lost attempt's success on a run with no attempt to keep it, so that a rerun needs an override."""
    if run.lost_result is not None or not _is_lost_success(commit, report):
        return
    # The row keeps its revision, which shows that the run's state comes from the backup and may be out of date.
    # `commit.db` flushes and clears the row cache, so no cached copy hides or overwrites this update.
    commit.db.execute("UPDATE runs SET lost_result = ? WHERE run_id = ?", (SUCCEEDED, run.run_id))
    commit.mark_changed(f"run:{run.run_id}")
    if run.reopened_after or run.backlog == "forced":
        # A rerun or forced backfill that is still waiting would repeat the work.
        withdraw_if_refused(commit, run.run_id, history.attempts)
