"""Encodes one-off jobs, divides them into batches, and decodes each one's result."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from http import HTTPStatus
from typing import Final, Literal, NamedTuple, TypeVar

from msgspec import Struct

from fencepost.client.application.arguments import (
    Duration,
    RetryOn,
    to_call,
    to_retry_on,
    to_timestamp,
    to_whole_units,
    with_durations,
    without_none,
)
from fencepost.client.application.errors import BatchError, OutcomeUnknown
from fencepost.client.application.retries import refusal_of
from fencepost.client.application.task_call import TaskCall
from fencepost.client.application.values import to_json
from fencepost.client.messages import Steps
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.models.jobs import BASE64_NOT_DECODED, MAX_SUBMITTED, JobChanged, SubmissionResult
from fencepost.worker.task_policy import with_task_defaults

Handle = TypeVar("Handle")

MAX_BATCH_BYTES: Final = MAX_BODY_BYTES // 2


@dataclass(frozen=True, slots=True)
class NewJob:
    """A job for `Client.submit_many` that has its own time, or names its task. The fields are those of `Client.submit`.

    Attributes:
        delay: replaces the batch's `delay` and `at`, as does `at`.
    """

    task: TaskCall | str
    args: Mapping[str, object] | None = field(default=None, repr=False)
    delay: Duration | None = None
    at: datetime | None = None


class JobOptions(Struct, frozen=True, kw_only=True):
    """The arguments that both kinds of submission share; see `Client.submit`."""

    namespace: str
    id: str
    delay: Duration | None = None
    at: datetime | None = None
    deadline: Duration | None = None
    retry: Mapping[str, object] | None = None
    pool: str | None = None
    retention: Duration | None = None
    key: str | None = None
    required: bool | None = None
    idempotent: bool | None = None
    required_within: Duration | None = None


class CallOptions(NamedTuple):
    """The further arguments of a job that calls a task."""

    run_timeout: Duration | None
    retry_on: RetryOn | None
    on_unknown: Literal["hold", "prove", "release"] | None


class TaskJob(NamedTuple):
    """A job that calls a task, ready to be sent."""

    options: JobOptions
    call: Mapping[str, object]
    body: bytes


def task_job(
    task: TaskCall | str, options: JobOptions, call_options: CallOptions, args: Mapping[str, object] | None
) -> TaskJob:
    timeout_ms = to_whole_units("run_timeout", call_options.run_timeout, per_second=1_000)
    call = to_call(task, args) | {"timeout_ms": timeout_ms} | to_retry_on(call_options.retry_on)
    body = job_body({"call": call, "on_unknown": call_options.on_unknown}, options)
    return TaskJob(options, call, body)


def job_body(target: Mapping[str, object], options: JobOptions) -> bytes:
    """Encode a `JobBody`."""
    body = {
        **target,
        **{name: getattr(options, name) for name in ("namespace", "id", "retry", "pool", "required", "idempotent")},
        "at": to_timestamp("at", options.at),
        "delay_ms": to_whole_units("delay", options.delay, per_second=1_000),
        "deadline_s": to_whole_units("deadline", options.deadline),
        "retention_s": to_whole_units("retention", options.retention),
        "required_within_s": to_whole_units("required_within", options.required_within),
    }
    return to_json(with_durations(with_task_defaults(without_none(body)), allow_null=True)).encode()


def checked_jobs(jobs: object) -> Iterator[tuple[str, NewJob]]:
    """Yield the ID and job of each item that `submit_many` was given, or raise TypeError."""
    if not isinstance(jobs, Mapping):
        raise TypeError(f"jobs must map each job's ID to fencepost.call(...), not be a {type(jobs).__name__}")
    for job_id, job in jobs.items():
        if not isinstance(job_id, str):
            raise TypeError(f"a job's ID must be a string, not {type(job_id).__name__}")
        if not isinstance(job, TaskCall | NewJob):
            raise TypeError(
                f"job {job_id!r} must be fencepost.call(...) or fencepost.NewJob(...), not {type(job).__name__}"
            )
        yield job_id, job if isinstance(job, NewJob) else NewJob(job)


def batch_body(jobs: Iterable[TaskJob]) -> bytes:
    return b'{"jobs":[%b]}' % b",".join(job.body for job in jobs)


def refuse_oversized(jobs: Iterable[TaskJob]) -> dict[str, Exception]:
    """Return the error of each job that no request can hold. A voter would reject that request without reading it."""
    errors: dict[str, Exception] = {}
    for job in jobs:
        if len(batch_body([job])) > MAX_BODY_BYTES:
            message = f"the job is too large ({len(job.body):,} bytes); store the data elsewhere, and pass its ID"
            errors[job.options.id] = refusal_of(message, "content_too_large", HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
    return errors


def batches_of(jobs: Iterable[TaskJob]) -> Iterator[list[TaskJob]]:
    """Divide jobs among requests."""
    batch, size = list[TaskJob](), 0
    for job in jobs:
        if batch and (len(batch) == MAX_SUBMITTED or size + len(job.body) > MAX_BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(job)
        size += len(job.body)
    if batch:
        yield batch


def outcome_of(result: SubmissionResult) -> Steps[JobChanged]:
    """Return or raise as the job's own submission would have, without a request."""
    yield from ()
    if (error := result.error) is None:
        assert result.job is not None, "one of them is set"
        return result.job
    if error.code == BASE64_NOT_DECODED:
        raise TypeError(error.detail)
    if error.certainty == "unknown":
        raise OutcomeUnknown(error.detail, code=error.code, status=error.status)
    raise refusal_of(error.detail, error.code, error.status)


def handles_of(
    results: Mapping[str, JobChanged | Exception], handle: Callable[[JobChanged], Handle]
) -> dict[str, Handle]:
    """Return the handle of each job, or raise `BatchError` if any has an error."""
    jobs = {job_id: handle(each) for job_id, each in results.items() if isinstance(each, JobChanged)}
    if errors := {job_id: each for job_id, each in results.items() if isinstance(each, Exception)}:
        job_id, first = next(iter(errors.items()))
        message = (
            f"{len(errors)} of {len(results)} jobs have an error, and the others were submitted; {job_id!r}: {first}"
        )
        raise BatchError(message, jobs=jobs, errors=errors)
    return jobs
