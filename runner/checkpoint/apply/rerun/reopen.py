"""Reopens a finished run for another attempt under the same idempotency key."""

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.alerts.notification_runs import has_lost_its_events
from fencepost.runner.checkpoint.apply.rerun import marks
from fencepost.runner.checkpoint.apply.rerun.follow_edit import adopt_definition, current_target, has_earlier_definition
from fencepost.runner.checkpoint.apply.runs import run_limit
from fencepost.runner.checkpoint.apply.runs.overlap import delay_live_runs
from fencepost.runner.checkpoint.apply.runs.write_run import effective_idempotent, run_with_history, write_transition
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState, Schedule
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt_numbers import PER_GENERATION
from fencepost.runner.checkpoint.states.completion import HAS_SUCCEEDED, STILL_ALIVE, may_be_complete
from fencepost.runner.checkpoint.states.evidence import ALIVE, SUCCEEDED, liveness_detail, reason_if_cancelled
from fencepost.runner.checkpoint.states.occurrence import RESTORED, predates_restore
from fencepost.runner.checkpoint.states.repeats import ASSUMED_IDEMPOTENT, may_have_started
from fencepost.runner.checkpoint.states.resolution import is_done, is_resolved, result_outside_attempts
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.schedule_spec import max_lateness_ms
from fencepost.worker.protocol import POSSIBLY_COMPLETE
from fencepost.worker.protocol.kinds import kind_of


def rerun(commit: Commit, op: Rerun) -> OpResult:
    """Rerun an occurrence now, with the same scheduled time and key and a higher fencing token.

    The retry count is reset. A schedule's run queues as a backfilled one does.
    """
    if (refusal := check_rerun(commit, op)) is not None:
        return refusal
    found = run_with_history(commit, op.run_id)
    assert found is not None, "it was checked a moment ago"
    run, history = found
    schedule = commit.cache.schedule(run.schedule_id)
    assert schedule is not None, "a schedule's row outlives its runs"
    is_stale = _is_from_backup(commit, run)
    fact = Fact("rerun", RESTORED if is_stale else None, despite=op.despite, timeout_ms=op.timeout_ms or None)
    if commit.has(Feature.QUEUED_RERUNS) and not run.is_job:
        delay_live_runs(commit, schedule)
        # `forced` also records that the occurrence may have run without leaving an attempt.
        run = replace(run, backlog="forced" if run.backlog == "forced" else "backfill")
    start_deadline_ms = commit.now_ms + max_lateness_ms(schedule.spec) + 1 if run.backlog is None else MAX_TIMESTAMP_MS
    reopen = run_states.Reopen(start_deadline_ms, skipped=commit.has(Feature.RERUN_SKIPPED))
    is_restored = is_stale or any(each.generation < commit.head.generation for each in history.attempts)
    if is_restored and commit.has(Feature.DUE_AFTER_REWIND):  # a rewind can date a run after its restore
        reopen = replace(reopen, after=(commit.head.generation - 1) * PER_GENERATION)
    if commit.has(Feature.RERUN_RECHECKS):
        overrides = {HAS_SUCCEEDED: op.succeeded, STILL_ALIVE: op.despite is not None, RESTORED: is_stale}
        overrides[ASSUMED_IDEMPOTENT] = _assumes_idempotent(commit, op, run, schedule, is_stale=is_stale)
        run = replace(run, overrides=",".join(name for name, applies in overrides.items() if applies))
    if op.timeout_ms is not UNSET:
        run = replace(run, timeout_ms=op.timeout_ms)
    elif op.current:
        run = replace(run, timeout_ms=None)  # that of an earlier rerun would hide the definition's
    run = replace(run, bulk_key=op.bulk_key or None)
    result = reopen_run(commit, run, history, reopen, Cause(op.operation.principal, "rerun", fact=fact))
    if result.kind == "done" and op.current and has_earlier_definition(commit, run):
        target = current_target(commit.tables, run, schedule)
        assert target is not None, "it was checked a moment ago"
        adopt_definition(commit, run, schedule, target, op.operation.principal)
    return result


def _assumes_idempotent(commit: Commit, op: Rerun, run: Run, schedule: Schedule, *, is_stale: bool) -> bool:
    """Return whether a rerun may have been requested only because its work counts as idempotent.

    Its task may have declared `false` since, which the cluster learns only from the next request for a permit.
    """
    if effective_idempotent(run, schedule.spec) is not True:
        return False  # its advice had a caution. That includes the rerun that follows a withdrawal.
    if op.succeeded:
        return False  # the operator accepts a second effect
    is_bulk = bool(op.unless_resolved)
    if not commit.has(Feature.IDEMPOTENCE_RECHECKS):
        return commit.has(Feature.RESTORED_RECHECKS) and is_bulk and is_stale and run.state is RunState.QUIESCED
    if not is_bulk and not op.mark:
        return False  # the operator chose this run, and followed no advice that called it safe
    if is_stale:
        return True  # it may have launched after the backup
    return any(may_have_started(attempt) for attempt in commit.cache.attempts(run.run_id))


def _is_from_backup(commit: Commit, run: Run) -> bool:
    if commit.has(Feature.DUE_AFTER_REWIND):
        # Not `commit.tables`: a flush for each run of a batch would take a third of its time.
        return coverage.is_from_backup(commit.cache.db, commit.head, run, commit.cache.attempts(run.run_id))
    return commit.has(Feature.RERUN_CHECKS_RESTORE) and predates_restore(commit.head, run)


def check_rerun(commit: Commit, op: Rerun) -> OpResult | None:
    """Return the refusal of a rerun, or None, without writing.

    Refused while any attempt is unresolved; work that reported success or is resolved as done needs an override.
    A result from before a restore needs an override too: the run may have been rerun after the backup.
    A job last seen alive needs `despite`. Webhook runs and runs of a deleted schedule are refused.
    """
    found = run_with_history(commit, op.run_id)
    if found is None:
        return OpResult("refused", "no_such_run")
    run, history = found
    schedule = commit.cache.schedule(run.schedule_id)
    assert schedule is not None, "a schedule's row outlives its runs"
    is_deselected = bool(op.unless_resolved) and is_resolved(run)
    # This comes first, because the other refusals suggest overrides, and none of those applies to outdated advice.
    if op.mark and not is_deselected and (outdated := marks.check_run(commit, op.mark, run, op.bulk_key or None)):
        return outdated
    attempts = history.attempts
    alive = [attempt for attempt in attempts if attempt.reported_status == ALIVE]
    succeeded = (
        may_be_complete(attempts, result_outside_attempts(run))
        if commit.has(Feature.REPORTED_RESULTS)
        else _had_succeeded(commit, attempts)
    )
    is_stale = _is_from_backup(commit, run)
    violations = {
        "is_delivery": run.is_delivery,
        "uncertain": run.state in {RunState.UNKNOWN, RunState.CANCELLING},
        "not_ended": run.state in {RunState.PENDING, RunState.ACTIVE},
        "schedule_deleted": schedule.deleted_ms is not None,
        "no_events": has_lost_its_events(commit, run),
        "resolved": is_deselected,
        "resolved_done": is_done(run) and not op.succeeded,
        HAS_SUCCEEDED: succeeded and not op.succeeded,
        STILL_ALIVE: (bool(alive) or op.sign_of_life is not None) and op.despite is None,
        Launch.POSSIBLE.value: is_stale and not (op.force or op.succeeded),
        "incompatible_definition": bool(op.current) and not _fits_definition(commit, run, schedule),
    }
    reason = next((reason for reason, applies in violations.items() if applies), None)
    if reason is not None:
        detail = {"run_id": op.run_id, "state": run.state.value}
        liveness = liveness_detail(commit.version, op.sign_of_life, alive) if reason == STILL_ALIVE else {}
        return OpResult("refused", reason, detail=detail | liveness)
    return None


def _fits_definition(commit: Commit, run: Run, schedule: Schedule) -> bool:
    """Return whether a rerun can take the current definition.

    The kind of target must stay, because it decides how the output of earlier attempts is read, and who may read it.
    """
    if run.is_job:
        return True  # it has only one
    target = current_target(commit.tables, run, schedule)
    return target is not None and kind_of(target) == run.kind


def _had_succeeded(commit: Commit, attempts: Sequence[Attempt]) -> bool:
    """Return what cluster versions before 5 decided in place of `may_be_complete`."""
    if any(each.state is AttemptState.SUCCEEDED or each.reported_status == SUCCEEDED for each in attempts):
        return True
    return commit.has(Feature.STOP_RESULTS) and POSSIBLY_COMPLETE in map(reason_if_cancelled, attempts)


def reopen_run(
    commit: Commit, run: Run, history: run_states.RunHistory, reopen: run_states.Reopen, cause: Cause
) -> OpResult:
    """Make a finished run Pending again and audit that, or refuse with `illegal_move`.

    A delivery or one-off job runs concurrently. Any other run takes the overlap slot or queues by run id, ahead of newer runs, even if
    it originally ran concurrently.
    """
    after, status = run_states.step(history, reopen, now_ms=commit.now_ms)
    if status is None:
        return OpResult("refused", "illegal_move", detail={"run_id": run.run_id, "state": run.state.value})
    is_concurrent = run.is_delivery or (run.is_job and commit.has(Feature.CONCURRENT_JOB_RERUNS))
    reopened = replace(run, reopened_after=after.reopened_after, concurrent=is_concurrent, overlap_exempt=is_concurrent)
    if commit.has(Feature.DUE_AFTER_REWIND):
        reopened = replace(reopened, not_before_ms=min(run.not_before_ms, commit.now_ms))
    schedule = commit.cache.schedule(run.schedule_id)
    assert schedule is not None, "a schedule's row outlives its runs"
    if schedule.slot_run_id is None and not is_concurrent:
        commit.set_slot_holder(run.schedule_id, run.run_id)
        reopened = replace(reopened, holds_slot=True)
    reopened = run_limit.counted_period_skip(commit, reopened, is_reopened=True)
    stored = write_transition(commit, reopened, history, after, cause)
    return OpResult("done", detail={"run_id": run.run_id, "state": stored.state.value})


CHANGES: Final[Handlers] = {Rerun: rerun}
