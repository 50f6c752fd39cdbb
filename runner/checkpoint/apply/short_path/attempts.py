"""The short path of a first claim, a permit, an acceptance and a success. Webhook deliveries take the general path."""

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.alerts import notifications
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.once.local_days import due_ms
from fencepost.runner.checkpoint.apply.once.permit import take_unrecorded_period
from fencepost.runner.checkpoint.apply.runs.admission import decide_permit, with_utc_offset
from fencepost.runner.checkpoint.apply.runs.rates import count_permit
from fencepost.runner.checkpoint.apply.runs.return_values import store_returned
from fencepost.runner.checkpoint.apply.runs.write_run import effective_idempotent, pass_slot_to_next_run
from fencepost.runner.checkpoint.apply.short_path import periods
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.attempt_numbers import next_attempt_number
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.tables.access import routine_events
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.worker.protocol import Accept, Acceptance, Finish

# Looking up a member of an enum takes as long as calling a function.
_PENDING, _ACTIVE, _SUCCEEDED = RunState.PENDING, RunState.ACTIVE, RunState.SUCCEEDED
_CLAIMED, _ADMITTED, _ACCEPTED = AttemptState.CLAIMED, AttemptState.ADMITTED, AttemptState.ACCEPTED
_ATTEMPT_SUCCEEDED = AttemptState.SUCCEEDED


def claim(commit: Commit, op: ClaimOp) -> OpResult | None:
    """Create the first attempt of a run that holds its overlap slot or needs none."""
    cache, head = commit.cache, commit.head
    run = cache.run(op.run_id)
    if run is None or op.without_unset or not _is_ready(commit, run) or not _may_claim(commit, run, op):
        return None
    run = with_utc_offset(run, op)
    if not periods.is_ordinary(run, cache.schedule_of(run)):
        return None
    assert head.owner is not None, "see `applies_to`"
    attempt = Attempt(
        run_id=run.run_id,
        n=op.attempt,
        state=_CLAIMED,
        authority=run.pool,
        digest=run.digest,
        generation=head.generation,
        claimed_ms=commit.now_ms,
        namespace=run.namespace,
        worker=op.worker,
        incarnation=op.incarnation,
        ledger=op.ledger,
        owner=head.owner,
        epoch=head.epoch,
        kind=run.kind,
        host=op.host or None,
        worker_pod=op.worker_pod or None,
        revision=commit.revision,
    )
    cache.put_attempt(attempt)
    cache.put_run(replace(run, state=_ACTIVE, expires_ms=None, revision=commit.revision))
    commit.audit_routine(routine_events.CLAIMED, commit.voter, run.run_id, op.attempt)
    return OpResult("claimed", changed=(f"attempt:{run.run_id}.{op.attempt}", f"run:{run.run_id}"))


def _is_ready(commit: Commit, run: Run) -> bool:
    """Return whether a run that is neither a delivery nor a notification may have its first attempt now."""
    cache = commit.cache
    return (
        run.state is _PENDING
        and not cache.attempts(run.run_id)
        and run.timeout_ms is None
        and not run.is_delivery
        and not run.is_notification
        and run.not_before_ms <= commit.now_ms < run.start_deadline_ms
        and (run.concurrent or (run.holds_slot and not cache.queue_counts(run.schedule_id).concurrent))
        and commit.has_free_slot(run.pool)
        and not cache.schedule_of(run).is_held
        and not commit.head.frozen
    )


def _may_claim(commit: Commit, run: Run, op: ClaimOp) -> bool:
    """Return whether the claim names the run's next attempt, for an incarnation that may execute it."""
    return (
        op.attempt == next_attempt_number(commit.head, run, ())
        and run.pool in op.authorities
        and (op.namespaces is None or run.namespace in op.namespaces)
        and not commit.cache.is_retired(op.worker, op.incarnation)
    )


def admit(commit: Commit, op: AdmitOp) -> OpResult | None:
    """Store a new permit. The general path's `decide_permit` decides whether there is one."""
    admitted = decide_permit(commit, op)
    if isinstance(admitted, OpResult) or op.earlier is not UNSET:
        return None
    if admitted.idempotent is False and not _is_first_under_false(commit, admitted):
        return None  # the general path may withdraw it, or store the setting
    run = commit.cache.run(admitted.run_id)
    assert run is not None, "its permit was decided a moment ago"
    if not periods.is_ordinary(run, commit.cache.schedule_of(run)):
        return None
    if (stamp := stamp_of(run)) is not None and not take_unrecorded_period(commit, run, stamp):
        return None  # the general path may skip it
    commit.head = replace(commit.head, token_counter=commit.head.token_counter + 1)
    if op.counted:
        count_permit(commit, admitted.run_id, op.counted)
    commit.cache.put_attempt(replace(admitted, revision=commit.revision))
    commit.audit_routine(routine_events.ADMITTED, op.worker, admitted.run_id, admitted.n)
    return OpResult("granted", token=admitted.token, changed=(f"attempt:{admitted.run_id}.{admitted.n}",))


def _is_first_under_false(commit: Commit, attempt: Attempt) -> bool:
    """Return whether an attempt is the only one of a run that already stores `idempotent = false`."""
    run = commit.cache.run(attempt.run_id)
    return run is not None and run.idempotent is False and len(commit.cache.attempts(run.run_id)) == 1


def report(commit: Commit, op: ReportOp) -> OpResult | None:
    """Record that the running attempt of an Active run was accepted, succeeded, or both."""
    sent = op.report
    run = commit.cache.run(sent.run_id)
    if run is None or run.state is not _ACTIVE or run.is_delivery or sent.evidence or op.rejected_by is not UNSET:
        return None
    attempt = commit.cache.attempts(run.run_id)[-1]
    reporter = (sent.attempt, op.worker, sent.ledger, commit.head.generation)
    if reporter != (attempt.n, attempt.worker, attempt.ledger, attempt.generation) or sent.host is not UNSET:
        return None
    schedule = commit.cache.schedule_of(run)
    is_edited = effective_idempotent(run, schedule.spec) is not run.idempotent
    if is_edited or not periods.is_ordinary(run, schedule):
        return None  # the general path stores the edit
    if type(sent) is Finish:
        return _succeed(commit, run, attempt, sent)
    if type(sent) is not Accept or (accepted := _accepted(commit, attempt, sent)) is None:
        return None
    commit.cache.put_attempt(accepted)
    if (stamp := stamp_of(run)) is not None:
        run = recording.as_launched(run, stamp)
    commit.cache.put_run(replace(run, revision=commit.revision))
    commit.audit_routine(routine_events.ACCEPTED, op.worker, run.run_id, attempt.n)
    return OpResult("recorded", changed=(f"attempt:{run.run_id}.{attempt.n}", f"run:{run.run_id}"))


def _accepted(commit: Commit, attempt: Attempt, acceptance: Accept | Acceptance) -> Attempt | None:
    """Return an Admitted attempt as Accepted, without storing it."""
    if attempt.state is not _ADMITTED or not 0 <= acceptance.started_ms <= MAX_TIMESTAMP_MS:
        return None
    return replace(
        attempt,
        state=_ACCEPTED,
        execution_id=acceptance.execution_id,
        started_ms=acceptance.started_ms,
        revision=commit.revision,
    )


def _succeed(commit: Commit, run: Run, attempt: Attempt, finish: Finish) -> OpResult | None:
    """Finish a run that has no dependants, update its schedule's health, notify rules and pass the slot on."""
    cache = commit.cache
    accepted = attempt if finish.accepted is None else _accepted(commit, attempt, finish.accepted)
    if accepted is None or accepted.state is not _ACCEPTED or not finish.succeeded:
        return None
    if run.outstanding_revision is not None:
        return None  # the general path clears that
    if not 0 <= finish.ended_ms <= MAX_TIMESTAMP_MS or cache.dependants(run.namespace, run.schedule):
        return None
    schedule = cache.schedule_of(run)
    if schedule.has_kept_work and surplus.skips_held_by(cache.db, schedule, due_ms(run)):
        return None  # the general path judges them
    if (stamp := stamp_of(run)) is not None:
        if not periods.record_success(commit, run, stamp):
            return None
        run = recording.as_launched(run, stamp)
    commit.put_attempt(
        replace(
            accepted,
            state=_ATTEMPT_SUCCEEDED,
            exit_code=finish.exit_code,
            http_status=finish.http_status,
            killed_processes=finish.killed_processes or None,
            ended_ms=finish.ended_ms,
            result=SUCCEEDED if commit.has(Feature.REPORTED_RESULTS) else None,
            revision=commit.revision,
        )
    )
    kind = routine_events.SUCCEEDED if finish.accepted is None else routine_events.SUCCEEDED_AT_ONCE
    commit.audit_routine(kind, attempt.worker, run.run_id, attempt.n)
    succeeded = replace(run, state=_SUCCEEDED, ended_ms=commit.now_ms, resolution=None, revision=commit.revision)
    cache.put_run(succeeded)
    commit.mark_changed(f"run:{run.run_id}")
    store_returned(commit, run, finish)
    notifications.on_success(commit, succeeded)
    if run.holds_slot:
        pass_slot_to_next_run(commit, run.schedule_id)
    return OpResult("recorded", changed=commit.take_changed(), news=commit.take_events())
