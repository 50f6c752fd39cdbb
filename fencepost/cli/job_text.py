"""Output for one-off jobs."""

import json
from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import asdict

from fencepost.cli import output, outstanding_text
from fencepost.client.records import describe_idempotent
from fencepost.models.jobs import JobForm
from fencepost.models.tasks import TaskForm, worst_first


def job_table(jobs: Sequence[JobForm]) -> output.Page:
    rows = [
        (job.at, output.state(job.state), job.task or job.endpoint, job.run_id, f"{job.namespace}/{job.id}", _why(job))
        for job in jobs
    ]
    headings = ("DUE", "STATE", "TARGET", "RUN", "JOB", "WHY")
    return [output.Table(headings, rows, ("RUN", "TARGET"), "No matching jobs.")]


def _why(job: JobForm) -> str | None:
    """Return a job's reason and error. Cancelled work that reported success to an older worker has no reason."""
    reason = "possibly_complete" if job.reported_result == "succeeded" else job.reason
    return "; ".join(filter(None, (reason, job.error, job.resolution.summary if job.resolution else None))) or None


def task_table(tasks: Sequence[TaskForm]) -> output.Page:
    counted = ("succeeded", "failed", "interrupted", "expired", "unknown", "waiting", "running", "resolved")
    rows = [
        (
            f"{task.namespace}/{task.task}",
            *(str(getattr(task, name) or "-").replace(",", "") for name in counted),
            task.median_text,
            (last := task.latest_error) and (last.error or last.reason or last.state),
        )
        for task in worst_first(tasks)
    ]
    headings = ("TASK", *map(str.upper, counted), "MEDIAN", "LATEST ERROR")
    empty = "No jobs are due, or finished in the last 24 hours."
    return [output.Table(headings, rows, ("RUNNING", "MEDIAN"), empty, appended=("RESOLVED",))]


def job_fields(job: JobForm) -> output.Page:
    """Format a job's fields that apply to it, and the command that shows its run."""
    values = asdict(job) | {"call": None, "resolution": None}
    values |= {"required": bool(job.required), "outstanding": bool(job.outstanding)}
    values["required_within_s"] = job.required_within_s or None
    values["idempotent"] = None if job.idempotent is UNSET else describe_idempotent(idempotent=job.idempotent)
    if job.resolution:
        values |= {"resolution": job.resolution.summary, "because": job.resolution.because}
    if job.call is not None:
        values |= {"args": json.dumps(job.call.args, ensure_ascii=False), "timeout_ms": job.call.timeout_ms}
    rows = [(name, value) for name, value in values.items() if value is not None and value is not False]
    if job.started is False:
        rows.append(("started", job.started))
    fields = output.Table((), rows)
    commands = list(outstanding_text.commands(job.outstanding)) if job.outstanding else []
    note = [job.outstanding.full_note] if job.outstanding and job.outstanding.full_note else []
    return (
        [fields]
        if job.run_id is None
        else [fields, *note, *commands, f"For attempts and events, see `fencepost show {job.run_id}`."]
    )
