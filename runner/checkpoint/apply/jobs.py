"""Submits, reschedules, starts, cancels and prunes one-off jobs (docs/reference/jobs.md).

A job is a one-off schedule whose unique name holds the caller's ID. Once due, it gets one ordinary run. The `job_`
columns are not cached, so they are read and written without a flush.
"""

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.jobs import ID_USED, SCHEDULED
from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS, key_time_ms, lost_result_reason
from fencepost.runner.checkpoint.apply.outstanding.deadlines import track_job
from fencepost.runner.checkpoint.apply.recovery.freeze import FROZEN
from fencepost.runner.checkpoint.apply.runs import cancel, prune
from fencepost.runner.checkpoint.apply.runs.expired import ExpiredRun
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.runs.return_values import delete_returned
from fencepost.runner.checkpoint.apply.webhooks import endpoints
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import (
    FIXED_QUOTA,
    CancelJob,
    JobChange,
    PruneJobs,
    RescheduleJob,
    StartJobs,
    SubmitJob,
)
from fencepost.runner.checkpoint.ops.management_ops import CancelOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.outstanding import KEPT
from fencepost.runner.checkpoint.states.repeats import may_have_started
from fencepost.runner.checkpoint.states.resolution import is_done, is_resolved
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import payloads, queries
from fencepost.runner.checkpoint.tables.access import routine_events
from fencepost.runner.checkpoint.tables.cache import Cache
from fencepost.runner.checkpoint.tables.insert_buffer import JobRow
from fencepost.runner.checkpoint.tables.jobs import job_deadlines, job_rows, removed_jobs, used_ids
from fencepost.runner.checkpoint.tables.jobs.job_rows import Job
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.checkpoint.tables.webhooks import deliveries
from fencepost.runner.ids import MAX_TIMESTAMP_MS, NAME, format_timestamp, job_id
from fencepost.runner.schedule_spec import At, ScheduleSpec, TriggerSpec
from fencepost.worker.protocol import Target, TaskTarget, WebhookTarget
from fencepost.worker.protocol.call_limits import MAX_TARGET_BYTES
from fencepost.worker.protocol.frozen_target import digest_of, ordered_bytes, target_bytes
from fencepost.worker.protocol.shared_defaults import defaults_bytes

RECHECK_MS: Final = 60_000
"""Minimum delay between retention checks of an unfinished job."""
MAX_KEY_LEAD_MS: Final = 2 * 3_600_000
"""How far ahead of cluster time a key may be and yet find a job without storing a result.

A client's clock may be an hour ahead, and an idle owner advances cluster time only once an hour.
"""
MIN_PROTECTED_RETENTION_S: Final = 7 * 86_400
OUTCOME_UNKNOWN: Final = "job_outcome_unknown"
CANCELLED: Final = "job_cancelled"
NO_SUCH_JOB: Final = "no_such_job"

_START: Final = "UPDATE schedules SET job_due_ms = NULL, job_check_ms = ? WHERE schedule_id = ? AND job_due_ms <= ?"
_CANCEL: Final = "UPDATE schedules SET job_due_ms = NULL, job_cancelled_ms = ?, job_check_ms = ? WHERE schedule_id = ?"
_RESCHEDULE: Final = "UPDATE schedules SET job_due_ms = ? WHERE schedule_id = ?"
_DELAYED: Final = "UPDATE schedules SET job_delayed_ms = ? WHERE schedule_id = ?"
_POSTPONE: Final = "UPDATE schedules SET job_check_ms = ? WHERE schedule_id = ?"
_JOB_TARGETS: Final = (TaskTarget, WebhookTarget)
_AUDITED_AS: Final = {SubmitJob: "submit_job", CancelJob: "cancel_job", RescheduleJob: "reschedule_job"}
_CONCURRENT: Final = NewRunPlacement(skipped=None, holds_slot=False, concurrent=True, overlap_exempt=True)

_encoder = msgspec.json.Encoder(order="deterministic")


def submit(commit: Commit, op: SubmitJob) -> OpResult:
    """Store and audit a new job, with its run if it has no delay; or return the job that already has its ID.

    An invalid or over-quota job is refused, as is an ID that is in use with another target, or that a cancelled or
    removed job has used. A freeze delays the run.
    """
    if _may_have_found_removed_job(commit, op):
        return answer_stale_submission(commit, op)
    repeat = _refuse_cancelled(commit, op.spec) or _find_duplicate(commit, op.spec) or _refuse_used_id(commit, op.spec)
    if repeat is not None:
        return repeat
    trigger = op.spec.trigger if op.delay_ms is None else At((commit.now_ms + op.delay_ms,))
    target = target_bytes(op.spec.target)
    if (reason := _refusal_reason(commit, op.spec, trigger, len(target))) is not None:
        return OpResult("refused", reason, detail={"pool": op.spec.pool} if reason == "unknown_pool" else {})
    if op.bounded and (refusal := _check_quota(commit, op, len(target))) is not None:
        return refusal
    # Only the owner knows whether the clocks can be trusted, so it starts all other jobs.
    starts_now = op.delay_ms == 0 and not commit.head.frozen
    settings = _stored_settings(op.spec, trigger)
    job = Job(
        spec=ScheduleSpec(**settings),
        digest=digest_of(target),
        submitted_ms=commit.now_ms,
        is_scheduled=not starts_now,
        cancelled_ms=None,
        size=len(target),
    )
    row = _new_row(commit, job, _encoder.encode(settings), op)
    commit.cache.insert_job(row, ordered_bytes(op.spec.target) if commit.has(Feature.ORDERED_ARGUMENTS) else target)
    track_job(commit, job.spec, max(job.at_ms, commit.now_ms))
    if not starts_now:
        _audit(commit, job, op, SCHEDULED)
        return _job_result(commit, job, None, created=True)
    schedule = _schedule_of(row, job.spec)
    run = _build_run(commit, schedule)
    _audit(commit, job, op, SCHEDULED, run_id=run.run_id)
    _insert_run(commit, schedule, run)
    return _job_result(commit, job, run, created=True)


def _stored_settings(spec: ScheduleSpec, trigger: TriggerSpec) -> dict[str, Any]:
    """Return a job's definition without its payload and unused settings, so that its row needs no overflow page."""
    if isinstance(spec.target, TaskTarget):
        target: Target = replace(spec.target, args={}, defaults=msgspec.UNSET)
    else:
        target = replace(spec.target, body="")
    settings = {
        "catch_up": spec.catch_up,
        "deadline_s": spec.deadline_s,
        "name": spec.name,
        "namespace": spec.namespace,
        "on_unknown": spec.on_unknown,
        "overlap": spec.overlap,
        "pool": spec.pool,
        "retention_s": spec.retention_s,
        "retry": spec.retry,
        "schedule_id": spec.schedule_id,
        "target": target,
        "timezone": spec.timezone,
        "trigger": trigger,
    }
    if spec.required:
        settings["required"] = True
    if spec.required_by_default:
        settings["required_by_default"] = True
    if spec.idempotent is not msgspec.UNSET:
        settings["idempotent"] = spec.idempotent
    if spec.required_within_s:
        settings["required_within_s"] = spec.required_within_s
    if spec.group:
        settings["group"] = spec.group
    return settings


def _new_row(commit: Commit, job: Job, encoded_spec: bytes, op: SubmitJob) -> JobRow:
    """Build a new job's row. If the job starts now, the row is already as `create_run_if_due` would leave it."""
    at_ms, quota = job.at_ms, op.quota or FIXED_QUOTA
    return JobRow(
        schedule_id=job.spec.schedule_id,
        namespace=job.spec.namespace,
        name=job.spec.name,
        spec=encoded_spec,
        digest=job.digest,
        job_bytes=job.size,
        job_due_ms=at_ms if job.is_scheduled else None,
        job_check_ms=None if job.is_scheduled else commit.now_ms + job.spec.retention_s * 1_000,
        job_delayed_ms=commit.now_ms if op.delay_ms and commit.has(Feature.CLOCK_REWIND) else None,
        job_quota_bytes=quota.size if op.bounded and commit.has(Feature.STORED_RESULTS) else None,
        kept_runs=0 if job.is_scheduled else 1,
        watermark_ms=at_ms,
        anchor_ms=commit.now_ms,
        created_ms=commit.now_ms,
        definition_revision=commit.revision,
        revision=commit.revision,
        has_own_payload=1 if commit.has(Feature.ORDERED_JOB_WRITES) else None,
    )


def _schedule_of(row: JobRow, spec: ScheduleSpec) -> Schedule:
    """Return the record that reading a new job's row back would give."""
    return Schedule(
        spec=spec,
        schedule_id=row.schedule_id,
        enabled=False,
        definition_revision=row.definition_revision,
        watermark_ms=row.watermark_ms,
        anchor_ms=row.anchor_ms,
        slot_run_id=None,
        revision=row.revision,
        digest=row.digest,
        kept_runs=row.kept_runs,
        created_ms=row.created_ms,
    )


def find_without_storing(commit: Commit, op: SubmitJob) -> OpResult | None:
    """Return the result of a submission whose ID is in use, if it is safe not to store that result; otherwise None.

    This writes nothing. A stored result would keep a retry of the key from ever creating a job. Here the job itself
    does that until it is removed, and then its row in `removed_jobs`. A restore makes every earlier key stale anyway.
    """
    job = job_rows.by_name(commit.cache.db, op.spec.namespace, op.spec.name)
    if job is None or not _is_remembered_after_removal(commit, job):
        return None
    # The row in `removed_jobs` covers the keys up to the start of the job's retention, so that must be still to come.
    run = None if job.is_scheduled else commit.cache.run(job.run_id(commit.head.cluster_id))
    if _retained_from_ms(job, run) not in {None, KEPT}:
        return None
    key_ms = key_time_ms(op.operation.key, default_ms=MAX_TIMESTAMP_MS)
    if key_ms >= commit.now_ms + MAX_KEY_LEAD_MS:
        return None
    # An earlier use of the key decides, whether its result is stored or lost.
    if queries.result_of(commit.cache.db, op) is not None:
        return None
    if lost_result_reason(commit.head, key_ms) is not None or _may_have_found_removed_job(commit, op):
        return None
    return _duplicate_result(commit, job, op.spec)


def _is_remembered_after_removal(commit: Commit, job: Job) -> bool:
    """Return whether a job's removal adds a row to `removed_jobs`.

    With a shorter retention, a retry within the lifetime of a result could no longer be answered with the job.
    """
    return commit.has(Feature.FOUND_JOBS) and job.spec.retention_s * 1_000 >= RESULT_RETENTION_MS


def _may_have_found_removed_job(commit: Commit, op: SubmitJob) -> bool:
    if op.spec.full_name in commit.cache.unused.names:
        return False
    return removed_jobs.covers(commit.cache.db, op.spec, key_time_ms(op.operation.key, default_ms=MAX_TIMESTAMP_MS))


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
    job = job_rows.by_name(commit.cache.db, op.spec.namespace, op.spec.name)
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
    run = _build_run(commit, schedule)
    commit.cache.update_schedule(schedule_id, kept_runs=schedule.kept_runs + 1, revision=commit.revision)
    _insert_run(commit, commit.cache.schedule_of(run), run)
    return True


def _build_run(commit: Commit, schedule: Schedule) -> Run:
    """Build a job's run. Its ID derives from the time as submitted, and its deadline from the current due time."""
    assert isinstance(schedule.spec.trigger, At), "a job is a one-off schedule"
    at_ms = schedule.spec.trigger.instants_ms[0]
    due_ms = schedule.watermark_ms
    run = planned_run(commit, schedule, at_ms, _CONCURRENT)
    deadline_ms = min(due_ms + schedule.spec.deadline_s * 1_000 + 1, MAX_TIMESTAMP_MS)
    if deadline_ms != run.start_deadline_ms:
        run = replace(run, start_deadline_ms=deadline_ms, expires_ms=deadline_ms)
    if due_ms != at_ms:
        run = replace(run, not_before_ms=due_ms, triggered_ms=due_ms)
    return run


def _insert_run(commit: Commit, schedule: Schedule, run: Run) -> None:
    commit.cache.insert_job_run(schedule, run)
    commit.mark_changed(f"run:{run.run_id}")
    commit.audit_routine(routine_events.MATERIALISED, commit.voter, run.run_id)


def reschedule(commit: Commit, op: RescheduleJob) -> OpResult:
    """Postpone and audit a job that is neither due nor cancelled. Its run's ID and idempotency key stay the same.

    A job never moves to an earlier time: a restore takes a job that is not yet due in the backup for one that has not
    run, and would run it again.
    """
    job = job_rows.by_name(commit.cache.db, op.namespace, op.name)
    if job is None:
        return OpResult("refused", NO_SUCH_JOB)
    due_ms = op.at_ms if op.delay_ms is None else commit.now_ms + op.delay_ms
    violations = {
        CANCELLED: job.cancelled_ms is not None,
        "job_already_due": not job.is_scheduled or job.due_ms <= commit.now_ms,
        "job_due_later": due_ms < job.due_ms,
        "out_of_range": due_ms > MAX_TIMESTAMP_MS,
    }
    if (reason := next((reason for reason, applies in violations.items() if applies), None)) is not None:
        return OpResult("refused", reason)
    if due_ms != job.due_ms:
        commit.cache.update_schedule(job.spec.schedule_id, watermark_ms=due_ms, revision=commit.revision)
        # This also flushes the watermark, for `job_rows.by_name`.
        commit.tables.execute(_RESCHEDULE, (due_ms, job.spec.schedule_id))
        if commit.has(Feature.CLOCK_REWIND):
            commit.tables.execute(_DELAYED, (None if op.delay_ms is None else commit.now_ms, job.spec.schedule_id))
        track_job(commit, job.spec, due_ms)
        _audit(commit, job, op, SCHEDULED)
    return _current_result(commit, replace(job, watermark_ms=due_ms))


def cancel_job(commit: Commit, op: CancelJob) -> OpResult:
    """Cancel a Scheduled job or its run. The ID stays in use, and cancelling it again succeeds.

    The cancellation is audited. A missing job is refused, as is one whose run finished in another state.
    """
    job = job_rows.by_name(commit.cache.db, op.namespace, op.name)
    if job is None:
        return OpResult("refused", NO_SUCH_JOB)
    run = commit.cache.run(job.run_id(commit.head.cluster_id))
    if job.is_scheduled:
        check_ms = commit.now_ms + job.spec.retention_s * 1_000
        commit.cache.db.execute(_CANCEL, (commit.now_ms, check_ms, job.spec.schedule_id))
        if job.spec.required:
            job_deadlines.remove(commit.cache.db, job.spec.schedule_id)
        _audit(commit, job, op, RunState.CANCELLED.value)
    elif run is not None and run.state is not RunState.CANCELLED:
        result = cancel.cancel(commit, CancelOp(op.operation, run.run_id, op.only_pending))
        if result.kind != "done":
            return result
    return _current_result(commit, replace(job, is_scheduled=False))


def prune_jobs(commit: Commit, op: PruneJobs) -> OpResult:
    """Delete expired jobs with their runs, events and targets, and postpone the next check of the others examined.

    A job without a final state never expires, even if its Unknown attempt was released.
    """
    before_ms, deleted = min(op.before_ms, commit.now_ms), 0
    for job in job_rows.maybe_expired(commit.cache.db, before_ms, max(op.limit, 0)):
        run, retention_ms = commit.cache.run(job.run_id(commit.head.cluster_id)), job.spec.retention_s * 1_000
        from_ms = _retained_from_ms(job, run)
        check_ms = commit.now_ms + max(retention_ms, RECHECK_MS) if from_ms is None else from_ms + retention_ms
        if from_ms is not None and check_ms <= before_ms:
            _remember_removal(commit, job, from_ms)
            _remember_id(commit, job, run)
            _delete_job(commit, job)
            deleted += 1
        else:
            commit.cache.db.execute(_POSTPONE, (check_ms, job.spec.schedule_id))
        commit.mark_changed(f"schedule:{job.spec.schedule_id}")
    return OpResult("done", detail={"jobs": deleted})


def _retained_from_ms(job: Job, run: Run | None) -> int | None:
    """Return when a job's retention starts; None if it is unfinished.

    For an outstanding job that is `KEPT`, so it is not examined again until its success or resolution sets a new time.
    """
    if run is None:
        return job.cancelled_ms
    if run.retained_from_ms == KEPT:
        return KEPT
    if run.state not in TERMINAL or run.ended_ms is None:
        return None
    return max(run.ended_ms, run.retained_from_ms or 0)


def _remember_removal(commit: Commit, job: Job, retained_from_ms: int) -> None:
    """Keep the keys for which `find_without_storing` may have returned this job from creating it again."""
    if not _is_remembered_after_removal(commit, job):
        return
    # Before a rewind, cluster time was later than the times that the job has recorded since.
    last_found_ms = max(retained_from_ms, time_jumps.latest_rewound_ms(commit.cache.db, commit.now_ms))
    keys_before_ms = min(last_found_ms + MAX_KEY_LEAD_MS, commit.now_ms)
    removed_jobs.record(commit.cache.db, job.spec, keys_before_ms)


def _remember_id(commit: Commit, job: Job, run: Run | None) -> None:
    """Keep the ID of a job that is being removed, if a new job with that ID could repeat its effect."""
    if not commit.has(Feature.USED_JOB_IDS) or run is None:
        return
    # The run's setting includes a task's own `false`, which overrules the submission.
    if not _is_protected_by_id(job.spec, idempotent=run.idempotent is True):
        return
    if _may_have_been_done(commit, run):
        assert run.ended_ms is not None, "only a finished job is removed"
        used_ids.record(commit.cache.db, job.spec, ended_ms=run.ended_ms, now_ms=commit.now_ms)


def _is_protected_by_id(spec: ScheduleSpec, *, idempotent: bool) -> bool:
    """Return whether a job leaves a row in `used_ids`, and is refused by one. A short retention frees an ID early."""
    return not idempotent and spec.retention_s >= MIN_PROTECTED_RETENTION_S


def _may_have_been_done(commit: Commit, run: Run) -> bool:
    """Return whether a finished run launched, or a person stated that its work was done in another way."""
    if run.state is RunState.SUCCEEDED or is_done(run):
        return True
    if deliveries.may_have_been_delivered(commit.tables, run):
        return True  # a restore may have lost its attempts
    return any(map(may_have_started, commit.cache.attempts(run.run_id)))


def _refuse_cancelled(commit: Commit, spec: ScheduleSpec) -> OpResult | None:
    """Refuse the ID of a job that was cancelled before any launch. Returning that job would drop its replacement."""
    if spec.full_name in commit.cache.unused.names or not commit.has(Feature.CANCELLED_JOB_IDS):
        return None
    job = job_rows.by_name(commit.cache.db, spec.namespace, spec.name)
    if job is None or job.is_scheduled:
        return None
    run = commit.cache.run(job.run_id(commit.head.cluster_id))
    if run is not None and (
        run.state is not RunState.CANCELLED or is_resolved(run) or _may_have_been_done(commit, run)
    ):
        return None
    return OpResult("refused", CANCELLED)


def _refuse_used_id(commit: Commit, spec: ScheduleSpec) -> OpResult | None:
    """Refuse the ID of a removed job. Its arguments are gone, so this may be either a repeat or new work."""
    if spec.full_name in commit.cache.unused.names:
        return None
    if not _is_protected_by_id(spec, idempotent=spec.idempotent is True):
        return None
    finished_ms = used_ids.finished_ms(commit.cache.db, spec)
    if finished_ms is None:
        return None
    return OpResult("refused", ID_USED, detail={"finished_at": format_timestamp(finished_ms)})


def _delete_job(commit: Commit, job: Job) -> None:
    """Delete a finished job with its run, events, result and unused target, and refund its quota."""
    schedule_id, run_id = job.spec.schedule_id, job.run_id(commit.head.cluster_id)
    run, schedule = commit.cache.run(run_id), commit.cache.schedule(schedule_id)
    assert schedule is not None, "it was listed a moment ago"
    if run is None:
        commit.tables.execute("DELETE FROM events WHERE run_id = ?", (run_id,))
    else:
        prune.delete_runs(commit, schedule, [ExpiredRun(run_id, run.state.value, run.digest, job.at_ms, 1)])
    delete_returned(commit, job.spec.namespace, schedule_id)
    commit.cache.delete_job(schedule_id)
    payloads.delete_of_job(commit.tables, schedule_id, job.digest)


def _find_duplicate(commit: Commit, spec: ScheduleSpec) -> OpResult | None:
    """Return the result for a submission whose ID is in use: that job, or a conflict. None if the ID is free."""
    if spec.full_name in commit.cache.unused.names:
        return None
    job = job_rows.by_name(commit.cache.db, spec.namespace, spec.name)
    return None if job is None else _duplicate_result(commit, job, spec)


def _duplicate_result(commit: Commit, job: Job, spec: ScheduleSpec) -> OpResult:
    if job.digest != digest_of(target_bytes(spec.target)):
        return OpResult("refused", "job_conflict")
    result = _current_result(commit, job)
    return replace(result, detail={**result.detail, **ignored_settings(spec, job.spec)})


def ignored_settings(submitted: ScheduleSpec, stored: ScheduleSpec) -> dict[str, bool | None]:
    """Return a job's own value of each setting that a repeated submission relies on in vain. A repeat changes none."""
    ignored: dict[str, bool | None] = {}
    if submitted.required and not stored.is_required:
        ignored["required"] = False
    if submitted.idempotent is not msgspec.UNSET and submitted.idempotent is not stored.idempotent:
        ignored["idempotent"] = None if stored.idempotent is msgspec.UNSET else stored.idempotent
    return ignored


def _refusal_reason(commit: Commit, spec: ScheduleSpec, trigger: TriggerSpec, target_size: int) -> str | None:
    """Return the reason code if a new job is invalid; otherwise None."""
    if NAME.fullmatch(spec.namespace) is None or not spec.is_job:
        return "bad_name"
    if type(spec.target) not in _JOB_TARGETS:
        return "malformed_plan"
    if not isinstance(trigger, At) or not 0 <= trigger.instants_ms[0] <= MAX_TIMESTAMP_MS:
        return "out_of_range"
    if target_size - defaults_bytes(spec.target) > MAX_TARGET_BYTES:
        return "target_too_large"
    return _reference_problem(commit.cache, spec)


def _reference_problem(cache: Cache, spec: ScheduleSpec) -> str | None:
    """Return the reason code if a new job names a missing pool or endpoint, or has another schedule's ID."""
    if cache.pool(spec.pool) is None:
        return "unknown_pool"
    if type(spec.target) is WebhookTarget and cache.endpoint(spec.namespace, spec.target.endpoint) is None:
        return endpoints.UNKNOWN_ENDPOINT
    if spec.schedule_id not in cache.unused.schedule_ids and queries.has_schedule(cache.db, spec.schedule_id):
        return "schedule_id_taken"
    return None


def _check_quota(commit: Commit, op: SubmitJob, target_size: int) -> OpResult | None:
    """Refuse a new job that exceeds its namespace's quota. No retained job is ever removed to make room."""
    quota = op.quota or FIXED_QUOTA
    namespace = op.spec.namespace
    count, size = commit.cache.job_usage(namespace)
    if count >= quota.jobs:
        usage = {"unit": "jobs", "used": count, "limit": quota.jobs, "added": 1}
    elif size + target_size > quota.size:
        usage = {"unit": "job_bytes", "used": size, "limit": quota.size, "added": target_size}
    else:
        return None
    detail = {"quota": {"namespace": namespace, **usage}} if commit.has(Feature.JOB_QUOTAS) else {}
    return OpResult("refused", "too_many_jobs", detail=detail)


def _audit(commit: Commit, job: Job, op: JobChange, state: str, *, run_id: str | None = None) -> None:
    """Mark a job as changed and write an audit event under the ID of its future run, with which it is pruned."""
    fact = Fact("schedule", namespace=job.spec.namespace, name=job.spec.name)
    cause = Cause(op.operation.principal, _AUDITED_AS[type(op)], fact=fact)
    commit.audit(cause, run_id=run_id or job.run_id(commit.head.cluster_id), to_state=state)
    commit.mark_changed(f"schedule:{job.spec.schedule_id}")


def _current_result(commit: Commit, job: Job) -> OpResult:
    """Return the `_job_result` of a job that existed before."""
    run = None if job.is_scheduled else commit.cache.run(job.run_id(commit.head.cluster_id))
    return _job_result(commit, job, run, created=False)


def _job_result(commit: Commit, job: Job, run: Run | None, *, created: bool) -> OpResult:
    """Return a `done` result with the job's ID, due time, state and run ID."""
    detail = {
        "namespace": job.spec.namespace,
        "id": job_id(job.spec.name),
        "at": format_timestamp(job.due_ms),
        "state": job.state(run),
        "run_id": None if run is None else run.run_id,
        "created": created,
    }
    if (
        not created
        and run is not None
        and run.is_delivery
        and commit.has(Feature.MAYBE_DELIVERED)
        and deliveries.may_have_been_delivered(
            commit.tables, run, excludes_unsent=commit.has(Feature.UNSENT_DELIVERIES)
        )
    ):
        detail["maybe_delivered"] = True
    return OpResult("done", detail=detail)


CHANGES: Final[Handlers] = {SubmitJob: submit, CancelJob: cancel_job, RescheduleJob: reschedule}
OWNER_OPS: Final[Handlers] = {StartJobs: start, PruneJobs: prune_jobs}
