"""Turns the status of a finished job into its task's return value, or the reason why there is none."""

from msgspec import UNSET

from fencepost.client.application.errors import JobUnsuccessful, ResultUnavailable
from fencepost.models.jobs import JobForm
from fencepost.worker.engine.python_tasks.encoding.return_values import decode_result


def value_of(job: JobForm) -> object:
    """Return the decoded result of a finished job. Raises `JobUnsuccessful` or `ResultUnavailable`."""
    if job.state != "Succeeded":
        raise _about(job, JobUnsuccessful(_describe_end(job)))
    if job.task is not None and job.call is None:
        raise _unavailable(job, "not_permitted", "this credential may not read its arguments or result")
    if job.task is None or job.result is UNSET:
        raise _unavailable(job, "not_stored", "it stored no result; that needs a task with store_result=True")
    if job.result.problem is not None:
        raise _unavailable(job, job.result.problem, f"its result was not stored: {job.result.detail}")
    try:
        return decode_result(job.task, job.result.value, job.result.type)
    except Exception as error:  # validators are user code
        problem = f"task {job.task} here cannot decode its result: {error}; the error's `job.result` has the JSON"
        raise _unavailable(job, "not_decodable", problem) from error


def _unavailable(job: JobForm, code: str, problem: str) -> ResultUnavailable:
    return _about(job, ResultUnavailable(f"job {job.id!r} succeeded, but {problem}", code=code))


def _about[E: (JobUnsuccessful, ResultUnavailable)](job: JobForm, error: E) -> E:
    error.job = job
    return error


def _describe_end(job: JobForm) -> str:
    state = f"job {job.id!r} is {job.state}" + (f" ({job.reason})" if job.reason else "")
    may_be_done = job.state == "Quiesced" or job.reported_result == "succeeded" or job.maybe_delivered
    if job.resolution:
        return f"{state}, and has no result; it was {job.resolution.summary}"
    if may_be_done:
        return f"{state}, and has no result; its work may be done, so see `fencepost show {job.run_id}`"
    return f"{state}: {job.error}" if job.error else state
