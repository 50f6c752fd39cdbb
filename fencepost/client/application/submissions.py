"""Encodes one-off jobs, divides them into batches, and decodes each one's result."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from http import HTTPStatus
from typing import Any, Final, Generic, NamedTuple, TypeVar

from fencepost.client.application.arguments import (
    Duration,
    to_call,
    to_retry_on,
    to_timestamp,
    to_whole_units,
    with_durations,
    without_none,
)
from fencepost.client.application.errors import OutcomeUnknown
from fencepost.client.application.options import JobOptions, WebhookOptions
from fencepost.client.application.retries import refusal_of
from fencepost.client.application.task_call import TaskCall
from fencepost.client.messages import Steps
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.models.jobs import BASE64_NOT_DECODED, MAX_SUBMITTED, JobChanged, JobName, SubmissionResult
from fencepost.worker.engine.python_tasks.encoding.values import to_json
from fencepost.worker.task_policy import policy_of, with_task_defaults

MAX_BATCH_BYTES: Final = MAX_BODY_BYTES // 2
# Type checkers would infer that a dataclass is invariant, and reject a batch of different tasks.
T_co = TypeVar("T_co", covariant=True, default=Any)


@dataclass(frozen=True, slots=True)
class NewJob(Generic[T_co]):
    """A job for `Client.submit_many` that has its own time or group, or names its task. The fields are those of `Client.submit`.

    Attributes:
        delay: this job's own delay. Either it or `at` replaces both the `delay` and the `at` given to `submit_many`.
        group: replaces the `group` given to `submit_many`.
    """

    task: TaskCall[T_co] | str
    args: Mapping[str, object] | None = field(default=None, repr=False)
    delay: Duration | None = None
    at: datetime | None = None
    group: str | None = None


class TaskJob(NamedTuple):
    """A job that calls a task, ready to be sent."""

    name: JobName
    call: Mapping[str, object]
    body: bytes


def task_job(name: JobName, task: TaskCall | str, args: Mapping[str, object] | None, options: JobOptions) -> TaskJob:
    timeout_ms = to_whole_units("run_timeout", options.get("run_timeout"), per_second=1_000)
    call = to_call(task, args) | {"timeout_ms": timeout_ms} | to_retry_on(options.get("retry_on"))
    # With it, the job is refused unless the cluster can store a result, and goes only to a worker that can report one.
    stored = {"store_result": True} if policy_of(call["task"]).store_result else {}
    target = {"call": call | stored, "on_unknown": options.get("on_unknown")}
    return TaskJob(name, call, job_body(name, target, options))


def job_body(name: JobName, target: Mapping[str, object], options: WebhookOptions) -> bytes:
    body = {
        **target,
        "namespace": name.namespace,
        "id": name.id,
        **{option: options.get(option) for option in ("retry", "pool", "group", "required", "idempotent")},
        "at": to_timestamp("at", options.get("at")),
        "delay_ms": to_whole_units("delay", options.get("delay"), per_second=1_000),
        "deadline_s": to_whole_units("deadline", options.get("deadline")),
        "retention_s": to_whole_units("retention", options.get("retention")),
        "required_within_s": to_whole_units("required_within", options.get("required_within")),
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
            errors[job.name.id] = refusal_of(message, "content_too_large", HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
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
