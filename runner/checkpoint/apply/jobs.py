"""Submits, reschedules, starts, cancels and prunes one-off jobs (docs/reference/jobs.md).

A job is a one-off schedule whose unique name holds the caller's ID. Once due, it gets one ordinary run. The `job_`
columns are not cached, so they are read and written without a flush.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.jobs import SCHEDULED
from fencepost.runner.checkpoint.apply import cancel, endpoints, prune
from fencepost.runner.checkpoint.apply.expired import ExpiredRun
from fencepost.runner.checkpoint.apply.freeze import FROZEN
from fencepost.runner.checkpoint.apply.idempotency import key_time_ms
from fencepost.runner.checkpoint.apply.new_runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.limits import MAX_TARGET_BYTES
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import (
    FIXED_QUOTA,
    CancelJob,
    PruneJobs,
    RescheduleJob,
    StartJobs,
    SubmitJob,
)
from fencepost.runner.checkpoint.ops.management_ops import CancelOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import deliveries, jobs, payloads, queries, routine_events
from fencepost.runner.checkpoint.tables.jobs import Job
from fencepost.runner.checkpoint.tables.schema import listens_of
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import MAX_TIMESTAMP_MS, NAME, format_timestamp, job_id
from fencepost.runner.schedule_spec import At, ScheduleSpec
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from fencepost.worker.protocol.frozen_target import digest_of, target_bytes
from fencepost.worker.protocol.shared_defaults import defaults_bytes

RECHECK_MS: Final = 60_000
"""Minimum delay between retention checks of an unfinished job."""
OUTCOME_UNKNOWN: Final = "job_outcome_unknown"
NO_SUCH_JOB: Final = "no_such_job"

_INSERT: Final = (
    "INSERT INTO schedules (schedule_id, namespace, name, spec, digest, job_bytes, job_due_ms, watermark_ms,"
    " anchor_ms, created_ms, definition_revision, revision, enabled, listens)"
    " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 0, ?)"
)
# A trigger counts every row of `schedules` as a definition. This moves a job to its own quota, or back.
_CHARGE: Final = (
    "UPDATE stored SET definitions = definitions - :sign, jobs = IFNULL(jobs, 0) + :sign,"
    " bytes = bytes - :sign * (SELECT LENGTH(spec) FROM schedules WHERE schedule_id = :id),"
    " job_bytes = IFNULL(job_bytes, 0) + :sign * :size WHERE namespace = :namespace"
)
_START: Final = "UPDATE schedules SET job_due_ms = NULL, job_check_ms = ? WHERE schedule_id = ? AND job_due_ms <= ?"
_CANCEL: Final = "UPDATE schedules SET job_due_ms = NULL, job_cancelled_ms = ?, job_check_ms = ? WHERE schedule_id = ?"
_RESCHEDULE: Final = "UPDATE schedules SET job_due_ms = ? WHERE schedule_id = ?"
_DELAYED: Final = "UPDATE schedules SET job_delayed_ms = ? WHERE schedule_id = ?"
_POSTPONE: Final = "UPDATE schedules SET job_check_ms = ? WHERE schedule_id = ?"
_STORED_KEYS: Final = (
    *("namespace", "name", "schedule_id", "trigger", "timezone", "overlap", "pool", "on_unknown", "retry"),
    *("retention_s", "deadline_s", "catch_up"),
)
_CONCURRENT: Final = NewRunPlacement(skipped=None, holds_slot=False, concurrent=True, overlap_exempt=True)

_encoder = msgspec.json.Encoder(order="deterministic")


def submit(commit: Commit, op: SubmitJob) -> OpResult:
    """Store and audit a new job, with its run if it has no delay; or return the job that already has its ID.

    An invalid or over-quota job is refused, as is an ID in use with another target. A freeze delays the run.
    """
    if (duplicate := _find_duplicate(commit, op.spec)) is not None:
        return duplicate
    spec = op.spec if op.delay_ms is None else replace(op.spec, trigger=At((commit.now_ms + op.delay_ms,)))
    target, db = target_bytes(spec.target), commit.cache.db
    job = Job(spec, digest_of(target), commit.now_ms, is_scheduled=True, cancelled_ms=None, size=len(target))
    if (reason := _refusal_reason(commit, job)) is not None:
        return OpResult("refused", reason, detail={"pool": spec.pool} if reason == "unknown_pool" else {})
    if op.bounded and (refusal := _check_quota(commit, job, op)) is not None:
        return refusal
    defined = (spec.schedule_id, spec.namespace, spec.name, _encode_compactly(spec), job.digest, job.size)
    times = (job.at_ms, job.at_ms, commit.now_ms, commit.now_ms)
    db.execute(_INSERT, (*defined, *times, commit.revision, commit.revision, listens_of(spec)))
    if op.delay_ms and commit.has(Feature.CLOCK_REWIND):
        db.execute(_DELAYED, (commit.now_ms, spec.schedule_id))
    _charge_quota(commit, job, 1)
    payloads.store(db, job.digest, target)
    _audit(commit, job, Cause(op.operation.principal, "submit_job"), SCHEDULED)
    # Only the owner knows whether the clocks can be trusted, so it starts all other jobs.
    if op.delay_ms == 0 and not commit.head.frozen and create_run_if_due(commit, spec.schedule_id):
        job = replace(job, is_scheduled=False)
    return _job_result(commit, job, created=True)


def answer_stale_submission(commit: Commit, op: SubmitJob) -> OpResult:
    """Answer, without writing, a submission whose stored result may have been lost to a restore or pruned.

    An earlier try may have created a job that ran and is gone too. The outcome is then unknown, unless the job that has
    the ID now rules that out or stands for the same work.
    """
    found = _find_duplicate(commit, op.spec)
    if found is None or (commit.has(Feature.STALE_SUBMISSIONS) and _may_have_been_another_job(commit, op, found)):
        return OpResult("refused", OUTCOME_UNKNOWN)
    return found


def _may_have_been_another_job(commit: Commit, op: SubmitJob, duplicate: OpResult) -> bool:
    """Return whether an earlier try may have been answered with another job than the one that has its ID now."""
    job = jobs.by_name(commit.cache.db, op.spec.namespace, op.spec.name)
    assert job is not None, "it is the duplicate"
    first_try_ms, restored_ms = key_time_ms(op.operation.key, default_ms=commit.now_ms), commit.head.restored_ms or 0
    if duplicate.kind != "done" and first_try_ms < job.submitted_ms:
        return True  # the conflict arose after the first try
    # In the history that the restore lost, the job may have finished or been cancelled at once, and been pruned.
    return first_try_ms < restored_ms and job.submitted_ms + job.spec.retention_s * 1_000 <= restored_ms


def start(commit: Commit, op: StartJobs) -> OpResult:
    """Create the runs of due jobs, unless the cluster is frozen."""
    if commit.head.frozen:
        return OpResult("refused", FROZEN)
    commit.cache.load_schedules(op.schedule_ids)
    return OpResult("done", detail={"started": sum(create_run_if_due(commit, each) for each in op.schedule_ids)})


def create_run_if_due(commit: Commit, schedule_id: str) -> bool:
    """Insert a job's only run if the job is Scheduled and due, and return whether it did.

    This also sets the job's retention check. The owner expires a run that is too late.
    """
    schedule = commit.cache.schedule(schedule_id)
    if schedule is None:
        return False
    check_ms = commit.now_ms + schedule.spec.retention_s * 1_000
    if commit.cache.db.execute(_START, (check_ms, schedule_id, commit.now_ms)).rowcount == 0:
        return False
    assert isinstance(schedule.spec.trigger, At), "a job is a one-off schedule"
    at_ms, due_ms = schedule.spec.trigger.instants_ms[0], schedule.watermark_ms
    start_deadline_ms = min(due_ms + schedule.spec.deadline_s * 1_000 + 1, MAX_TIMESTAMP_MS)
    run = replace(
        planned_run(commit, schedule, at_ms, _CONCURRENT),
        start_deadline_ms=start_deadline_ms,
        expires_ms=start_deadline_ms,
    )
    if due_ms != at_ms:
        run = replace(run, not_before_ms=due_ms, triggered_ms=due_ms)
    commit.cache.insert_first_run(run)
    commit.mark_changed(f"run:{run.run_id}")
    commit.audit_routine(routine_events.MATERIALISED, commit.voter, run.run_id)
    return True


def reschedule(commit: Commit, op: RescheduleJob) -> OpResult:
    """Postpone and audit a job that is neither due nor cancelled. Its run's ID and idempotency key stay the same.

    A job never moves to an earlier time: a restore takes a job that is not yet due in the backup for one that has not
    run, and would run it again.
    """
    job = jobs.by_name(commit.cache.db, op.namespace, op.name)
    if job is None:
        return OpResult("refused", NO_SUCH_JOB)
    due_ms = op.at_ms if op.delay_ms is None else commit.now_ms + op.delay_ms
    violations = {
        "job_cancelled": job.cancelled_ms is not None,
        "job_already_due": not job.is_scheduled or job.due_ms <= commit.now_ms,
        "job_due_later": due_ms < job.due_ms,
        "out_of_range": due_ms > MAX_TIMESTAMP_MS,
    }
    if (reason := next((reason for reason, applies in violations.items() if applies), None)) is not None:
        return OpResult("refused", reason)
    if due_ms != job.due_ms:
        commit.cache.update_schedule(job.spec.schedule_id, watermark_ms=due_ms, revision=commit.revision)
        commit.tables.execute(_RESCHEDULE, (due_ms, job.spec.schedule_id))  # flushes the watermark for `jobs.by_name`
        if commit.has(Feature.CLOCK_REWIND):
            commit.tables.execute(_DELAYED, (None if op.delay_ms is None else commit.now_ms, job.spec.schedule_id))
        _audit(commit, job, Cause(op.operation.principal, "reschedule_job"), SCHEDULED)
    return _job_result(commit, replace(job, watermark_ms=due_ms))


def cancel_job(commit: Commit, op: CancelJob) -> OpResult:
    """Cancel a Scheduled job or its run. The ID stays in use, and cancelling it again succeeds.

    The cancellation is audited. A missing job is refused, as is one whose run finished in another state.
    """
    job = jobs.by_name(commit.cache.db, op.namespace, op.name)
    if job is None:
        return OpResult("refused", NO_SUCH_JOB)
    run = commit.cache.run(job.run_id(commit.head.cluster_id))
    if job.is_scheduled:
        check_ms = commit.now_ms + job.spec.retention_s * 1_000
        commit.cache.db.execute(_CANCEL, (commit.now_ms, check_ms, job.spec.schedule_id))
        _audit(commit, job, Cause(op.operation.principal, "cancel_job"), RunState.CANCELLED.value)
    elif run is not None and run.state is not RunState.CANCELLED:
        result = cancel.cancel(commit, CancelOp(op.operation, run.run_id, op.only_pending))
        if result.kind != "done":
            return result
    return _job_result(commit, replace(job, is_scheduled=False))


def prune_jobs(commit: Commit, op: PruneJobs) -> OpResult:
    """Delete expired jobs with their runs, events and targets, and postpone the next check of the others examined.

    A job without a final state never expires, even if its Unknown attempt was released.
    """
    before_ms, deleted = min(op.before_ms, commit.now_ms), 0
    for job in jobs.maybe_expired(commit.cache.db, before_ms, max(op.limit, 0)):
        run, retention_ms = commit.cache.run(job.run_id(commit.head.cluster_id)), job.spec.retention_s * 1_000
        ended_ms = job.cancelled_ms if run is None else run.ended_ms if run.state in TERMINAL else None
        check_ms = commit.now_ms + max(retention_ms, RECHECK_MS) if ended_ms is None else ended_ms + retention_ms
        if check_ms <= before_ms:
            _delete_job(commit, job)
            deleted += 1
        else:
            commit.cache.db.execute(_POSTPONE, (check_ms, job.spec.schedule_id))
        commit.mark_changed(f"schedule:{job.spec.schedule_id}")
    return OpResult("done", detail={"jobs": deleted})


def _delete_job(commit: Commit, job: Job) -> None:
    """Delete a finished job with its run, events and unused target, and refund its quota."""
    schedule_id, run_id = job.spec.schedule_id, job.run_id(commit.head.cluster_id)
    run, schedule = commit.cache.run(run_id), commit.cache.schedule(schedule_id)
    assert schedule is not None, "it was listed a moment ago"
    if run is None:
        commit.tables.execute("DELETE FROM events WHERE run_id = ?", (run_id,))
    else:
        prune.delete_runs(commit, schedule, [ExpiredRun(run_id, run.state.value, run.digest, job.at_ms, 1)])
    _charge_quota(commit, job, -1)
    commit.cache.delete_schedule(schedule_id)
    payloads.delete_unused(commit.tables, job.digest)


def _find_duplicate(commit: Commit, spec: ScheduleSpec) -> OpResult | None:
    """Return the result for a submission whose ID is in use: that job, or a conflict. None if the ID is free."""
    job = jobs.by_name(commit.cache.db, spec.namespace, spec.name)
    if job is None:
        return None
    if job.digest != digest_of(target_bytes(spec.target)):
        return OpResult("refused", "job_conflict")
    return _job_result(commit, job)


def _refusal_reason(commit: Commit, job: Job) -> str | None:
    """Return the reason code if a new job is invalid; otherwise None."""
    spec = job.spec
    violations = {
        "bad_name": NAME.fullmatch(spec.namespace) is None or not spec.is_job,
        "malformed_plan": not isinstance(spec.target, TaskTarget | WebhookTarget),
        "out_of_range": not isinstance(spec.trigger, At) or not 0 <= job.at_ms <= MAX_TIMESTAMP_MS,
        "target_too_large": job.size - defaults_bytes(spec.target) > MAX_TARGET_BYTES,
        "unknown_pool": commit.cache.pool(spec.pool) is None,
        endpoints.UNKNOWN_ENDPOINT: endpoints.names_unknown_endpoint(commit, spec, ()),
        "schedule_id_taken": queries.has_schedule(commit.cache.db, spec.schedule_id),
    }
    return next((reason for reason, applies in violations.items() if applies), None)


def _check_quota(commit: Commit, job: Job, op: SubmitJob) -> OpResult | None:
    """Refuse a new job that exceeds its namespace's quota. No retained job is ever removed to make room."""
    quota, namespace = op.quota or FIXED_QUOTA, job.spec.namespace
    count, size = jobs.usage(commit.cache.db, namespace)
    if count >= quota.jobs:
        usage = {"unit": "jobs", "used": count, "limit": quota.jobs, "added": 1}
    elif size + job.size > quota.size:
        usage = {"unit": "job_bytes", "used": size, "limit": quota.size, "added": job.size}
    else:
        return None
    detail = {"quota": {"namespace": namespace, **usage}} if commit.has(Feature.JOB_QUOTAS) else {}
    return OpResult("refused", "too_many_jobs", detail=detail)


def _encode_compactly(spec: ScheduleSpec) -> bytes:
    """Encode a job's definition without its payload and unused settings, so that its row needs no overflow page."""
    payload: dict[str, object] = (
        {"args": {}, "defaults": msgspec.UNSET} if isinstance(spec.target, TaskTarget) else {"body": ""}
    )
    target = replace(spec.target, **payload)
    return _encoder.encode({key: getattr(spec, key) for key in _STORED_KEYS} | {"target": target})


def _charge_quota(commit: Commit, job: Job, sign: int) -> None:
    """Charge (1) a newly inserted job to the job quota, or refund (-1) one that is about to be deleted."""
    values = {"sign": sign, "id": job.spec.schedule_id, "size": job.size, "namespace": job.spec.namespace}
    commit.cache.db.execute(_CHARGE, values)


def _audit(commit: Commit, job: Job, cause: Cause, state: str) -> None:
    """Mark a job as changed and write an audit event under the ID of its future run, with which it is pruned."""
    fact = Fact("schedule", namespace=job.spec.namespace, name=job.spec.name)
    commit.audit(replace(cause, fact=fact), run_id=job.run_id(commit.head.cluster_id), to_state=state)
    commit.mark_changed(f"schedule:{job.spec.schedule_id}")


def _job_result(commit: Commit, job: Job, *, created: bool = False) -> OpResult:
    """Return a `done` result with the job's ID, due time, state and run ID."""
    run = None if job.is_scheduled else commit.cache.run(job.run_id(commit.head.cluster_id))
    identity = {"namespace": job.spec.namespace, "id": job_id(job.spec.name), "at": format_timestamp(job.due_ms)}
    progress = {"state": job.state(run), "run_id": None if run is None else run.run_id, "created": created}
    maybe_delivered = (
        run is not None
        and run.is_delivery
        and not created
        and commit.has(Feature.MAYBE_DELIVERED)
        and deliveries.may_have_been_delivered(commit.tables, run)
    )
    return OpResult("done", detail={**identity, **progress, **({"maybe_delivered": True} if maybe_delivered else {})})


CHANGES: Final[Handlers] = {SubmitJob: submit, CancelJob: cancel_job, RescheduleJob: reschedule}
OWNER_OPS: Final[Handlers] = {StartJobs: start, PruneJobs: prune_jobs}
