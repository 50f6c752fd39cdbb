"""Output for one-off jobs."""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import asdict

from fencepost.cli import output
from fencepost.cli.text import outstanding_text, run_details_text
from fencepost.client.formatting import cell
from fencepost.client.records import describe_idempotent, describe_reason
from fencepost.models.jobs import JobForm
from fencepost.models.runs import ShowForm
from fencepost.models.tasks import TaskForm, worst_first

_STATES: Final = {
    "Scheduled": "has not started, because it is not due yet",
    "Pending": "is waiting to start",
    "Active": "is running",
    "Cancelling": "was cancelled, but its stop is not confirmed yet",
    "Succeeded": "succeeded",
    "Failed": "failed",
    "Cancelled": "was cancelled",
    "Skipped": "did not start before its deadline",
    "Unknown": "has an unknown outcome",
    "Quiesced": "has stopped without a confirmed result",
}


def job_table(jobs: Sequence[JobForm]) -> output.Page:
    rows = [
        (job.at, output.state(job.state), job.task or job.endpoint, job.run_id, f"{job.namespace}/{job.id}", _why(job))
        for job in jobs
    ]
    headings = ("DUE", "STATE", "TARGET", "RUN", "JOB", "WHY")
    return [output.Table(headings, rows, ("RUN", "TARGET"), "No matching jobs.")]


def _why(job: JobForm) -> str | None:
    """Return a job's reason and error. Cancelled work that reported success to an older worker has no reason."""
    reason = "possibly_complete" if job.reported_result == "succeeded" else job.reason and describe_reason(job.reason)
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


def job_outcome(job: JobForm, run: ShowForm | None) -> output.Page:
    """Format the answer of `why`."""
    return list(_explain(job, run))


def _explain(job: JobForm, run: ShowForm | None) -> Iterator[output.Part]:
    state = job.state if run is None else run.state  # the run was read later
    target = f"task {job.task}" if job.task else f"endpoint {job.endpoint}"
    yield f"Job {job.namespace}/{job.id} of {target}, due {job.at}, {_STATES.get(state, f'is {state}')}."
    if job.cannot_start:
        yield f"No worker can start it: {job.cannot_start.removesuffix('.')}."
    if job.reason == "timeout":
        yield "It ran past its timeout."
    if job.error:
        yield output.Verbatim(f"Its latest error was: {cell(job.error)}")
    if job.reported_result == "succeeded":
        yield "Its work reported success, so it may be complete."
    if job.resolution:
        yield f"It was {job.resolution.summary}."
    if run is not None:
        yield from _explain_run(run)
    elif job.outstanding:
        yield output.Bad("It needs a decision. Run `fencepost recover`.")
    if job.run_id is not None:
        yield f"For its attempts, see `fencepost show {job.run_id}`."


def _explain_run(run: ShowForm) -> Iterator[output.Part]:
    if run.waits_for:
        yield f"It waits for {run.waits_for}."
    yield from run_details_text.summarize_uncertainty(run)
    if run.caution:
        yield from (run.assessment.describe(), *(f"- {row}" for row in run.assessment.rows))
    yield from run_details_text.point_to_recover(run)


def job_fields(job: JobForm) -> list[output.Part]:
    """Format a job's fields that apply to it, and the command that shows its run."""
    values = asdict(job) | {"call": None, "resolution": None, "result": None}
    values |= {"required": bool(job.required), "outstanding": bool(job.outstanding)}
    if values.pop("required_by_default"):
        values["required"] = "yes, by default"
    values["required_within_s"] = job.required_within_s or None
    values["group"] = job.group or None
    values["idempotent"] = None if job.idempotent is UNSET else describe_idempotent(idempotent=job.idempotent)
    if job.resolution:
        values |= {"resolution": job.resolution.summary, "because": job.resolution.because}
    if job.call is not None:
        values |= {"args": json.dumps(job.call.args, ensure_ascii=False), "timeout_ms": job.call.timeout_ms}
    rows = [(name, value) for name, value in values.items() if value is not None and value is not False]
    rows += run_details_text.result_rows(job)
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
