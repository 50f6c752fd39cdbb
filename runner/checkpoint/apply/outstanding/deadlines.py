"""Stores what is needed to find late work. Nothing is stored for work that is not required."""

from typing import Final

from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import TrackJobs
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.states import lateness
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.jobs import job_deadlines, job_rows
from fencepost.runner.checkpoint.tables.jobs.job_deadlines import JobDeadline
from fencepost.runner.checkpoint.tables.transaction import Commit, Handlers
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import TaskTarget


def track_job(commit: Commit, spec: ScheduleSpec, from_ms: int, repeated: Run | None = None) -> None:
    """Store when an unfinished job is late, if it declares `required`. The cache removes that when its run finishes.

    Args:
        repeated: its run, if that is being run again.
    """
    if not spec.required or not commit.has(Feature.LATE_WORK):
        return
    task = spec.target.task if isinstance(spec.target, TaskTarget) else f"endpoint:{spec.endpoint}"
    target = spec.target if repeated is None else repeated.with_timeout(spec.target)
    late_ms = from_ms + lateness.allowed_ms(spec, target)
    commit.cache.put_deadline(
        JobDeadline(spec.schedule_id, spec.namespace, task, repeated is not None, from_ms, late_ms)
    )


def track_stored_jobs(commit: Commit, op: TrackJobs) -> OpResult:
    """Store the deadlines of those listed jobs that are required and unfinished, and lack one."""
    db = commit.tables
    for job in job_rows.by_ids(db, [each for each in op.schedule_ids if job_deadlines.is_untracked(db, each)]):
        run = commit.cache.run(job.run_id(commit.head.cluster_id))
        if run is not None and lateness.is_repeat(run):
            track_job(commit, job.spec, min(events.requested_ms(db, run), commit.now_ms), run)
        else:
            # After a rewind, the submission may be dated in the future.
            track_job(commit, job.spec, max(job.due_ms, min(job.submitted_ms, commit.now_ms)))
    return OpResult("done")


def note_turn(commit: Commit, schedule_id: str) -> None:
    """Record that a schedule's queue has moved, if required work may wait for it."""
    schedule = commit.cache.schedule(schedule_id)
    if schedule is None or not commit.has(Feature.LATE_WORK):
        return
    if schedule.spec.is_required or has_required_dependant(commit, schedule):
        commit.cache.db.execute("UPDATE schedules SET turn_ms = ? WHERE schedule_id = ?", (commit.now_ms, schedule_id))


OWNER_OPS: Final[Handlers] = {TrackJobs: track_stored_jobs}
