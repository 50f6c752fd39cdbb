"""Requests and responses for one-off jobs (docs/reference/jobs.md)."""

from collections.abc import Collection
from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation, Subject
from fencepost.models.common import Group, JobStateName, Name
from fencepost.models.definitions import RetryBody
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.outstanding.resolutions import RESOLVABLE, ResolutionForm
from fencepost.models.uuid7 import derive_key
from fencepost.worker.protocol.targets import TaskTarget, WebhookTarget

MAX_JOB_ID_CHARS: Final = 200
MAX_SUBMITTED: Final = 200
DEFAULT_JOB_RETENTION_S: Final = 7 * 86_400
ALL_JOBS: Final = "*/job:*"
"""Stands for every one-off job among the schedules that a list of runs excludes."""
ID_USED: Final = "job_id_used"
"""The code of a submission that has the ID of a removed job."""
BASE64_NOT_DECODED: Final = "base64_not_decoded"
"""The code of a submission that is refused because of the `base64_args` of its call or query."""


def describe_unchecked_bytes(base64_args: Collection[str]) -> str:
    """Return the warning for Base64 arguments that nothing could check against the task's parameters."""
    return (
        f"the bytes in argument {', '.join(map(repr, sorted(base64_args)))} were not checked, because no connected"
        " worker has the task; a parameter that pydantic validates would get their Base64 text,"
        " so import the task where you submit or apply it"
    )


def describe_unsuccessful_duplicate(job_id: str, state: str) -> str | None:
    """Return the warning for submitting the ID of a job that ended without success; None for any other state."""
    if state not in RESOLVABLE:
        return None
    return (
        f"job {job_id!r} already exists and is {state}, so this submission runs nothing;"
        " `fencepost job show` has its result and what to do"
    )


JobOrder = Literal["id", "newest"]

SCHEDULED: Final = "Scheduled"
"""The state of a job whose run does not exist yet."""


class JobName(Struct, frozen=True, forbid_unknown_fields=True):
    """Identifies a job. Body of POST /v1/jobs/cancel.

    Attributes:
        id: chosen by the caller; printable, case-sensitive and unique within the namespace.
    """

    namespace: Name
    id: Annotated[str, Meta(min_length=1, max_length=MAX_JOB_ID_CHARS)]


class JobBody(JobName, frozen=True, kw_only=True, omit_defaults=True):
    """Body of POST /v1/jobs: one of `call` and `webhook`, and at most one of `at` and `delay_ms`.

    When you retry the request, reuse its Idempotency-Key, whose timestamp tells the cluster when you first tried.

    Attributes:
        at: due time in RFC 3339, UTC unless it has an offset.
        delay_ms: the job is due this long after the cluster stores it.
        deadline_s: how long after its due time a task may start or a webhook is retried; null for no limit.
        on_unknown: how long an Unknown job keeps its slot: until its result or an attestation (`hold`), also until its
            host proves that it stopped (`prove`), or not at all (`release`). Null means `hold`, or `prove` if it is
            idempotent. Not valid for webhooks.
        retention_s: how long the finished job is kept and its `id` finds it. After that, the `id` of a job that launched
            is refused for 400 days, unless this is under 7 days or the job is idempotent.
        required: if the job ends without success, it stays outstanding until it succeeds or is resolved. True by
            default.
        idempotent: whether a repeat is harmless. If true, work that was cut off or lost is retried once it has stopped.
            If absent, only its own failures are retried, and if false, only those that ask for it. Not valid for webhooks.
        required_within_s: required work that is unfinished this long after it fell due is late. By default 24 hours,
            or the timeout if that is longer.
        group: the group that it belongs to within its namespace, such as a customer; printable.
    """

    call: TaskTarget | None = None
    webhook: WebhookTarget | None = None
    at: str | None = None
    delay_ms: Annotated[int, Meta(ge=0)] | None = None
    deadline_s: Annotated[int, Meta(ge=1)] | None = None
    pool: Name = "default"
    retry: RetryBody = RetryBody()
    retention_s: int = DEFAULT_JOB_RETENTION_S
    on_unknown: Literal["hold", "prove", "release"] | None = None
    required: bool | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    required_within_s: int | UnsetType = UNSET
    group: Group | UnsetType = UNSET


class RescheduleBody(JobName, frozen=True, kw_only=True, omit_defaults=True):
    """Body of POST /v1/jobs/reschedule: exactly one of `at` and `delay_ms`, not before the job's current due time.

    Attributes:
        at: new due time in RFC 3339, UTC unless it has an offset.
        delay_ms: the job is due this long after the cluster stores the change.
    """

    at: str | None = None
    delay_ms: Annotated[int, Meta(ge=0)] | None = None


class ResultForm(Struct, frozen=True, kw_only=True):
    """What the task of a Succeeded job returned, or why that was not stored.

    Attributes:
        value: the task's return value as JSON; null if there is a `problem`.
        type: which type in the task's return annotation the value has, such as `Cart` of `Cart | int`; null without one.
        problem: `too_large`, `not_encodable` or `over_quota`; null if the value was stored.
        detail: explains the problem.
    """

    value: Any = None
    type: str | None = None
    problem: str | None = None
    detail: str | None = None


class JobForm(Struct, frozen=True, kw_only=True):
    """A one-off job.

    Attributes:
        state: `Scheduled` until it is due, then the state of its run. `Skipped` means that it missed its deadline.
        reason: reason code for the state.
        maybe_delivered: a webhook job is not Succeeded, but its receiver may have accepted it, because an attempt got no
            response or the job was unfinished during a restore.
        run_id: null while it is Scheduled, and if it was cancelled then.
        at: due time.
        task: null for a webhook.
        endpoint: null for a task.
        started: whether a Cancelled job's work had started; null if that is unknown, and in other states.
        reported_result: `succeeded` or `failed`, if the job was cancelled or interrupted (Quiesced) but still reported
            a result; otherwise null. After a reported success in any attempt, a rerun needs `succeeded`.
        on_unknown: null for a webhook.
        call: the task with its arguments. Null in lists, for a webhook, and for a credential that may not read arguments.
        cannot_start: why no connected worker could start a Scheduled or Pending job. Null if one could, in other states,
            in lists, and while the owner does not know its workers.
        error: the exception, or the last line of the response, with which its latest attempt failed. Null for a
            credential that may not read job output.
        resolution: present if a person has resolved it.
        required: present if the job is required.
        outstanding: present while the job is outstanding.
        idempotent: present if the submission declared it. It becomes false if the task's code declares `idempotent=False`.
        required_within_s: present if the submission set it.
        required_by_default: present if it is required without declaring that.
        group: present if the submission named one.
        result: present if the job is Succeeded, its task stored a result, and `call` is not null.
    """

    namespace: str
    id: str
    state: JobStateName
    reason: str | None
    run_id: str | None
    at: str
    task: str | None
    endpoint: str | None
    pool: str
    deadline_s: int | None
    retention_s: int
    on_unknown: str | None = None
    submitted_at: str
    ended_at: str | None
    maybe_delivered: bool = False
    started: bool | None = None
    reported_result: str | None = None
    call: TaskTarget | None = None
    cannot_start: str | None = None
    error: str | None = None
    resolution: ResolutionForm | UnsetType = UNSET
    required: bool | UnsetType = UNSET
    outstanding: OutstandingForm | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    required_within_s: int | UnsetType = UNSET
    required_by_default: bool | UnsetType = UNSET
    group: str | UnsetType = UNSET
    result: ResultForm | UnsetType = UNSET


class JobChanged(Struct, frozen=True, kw_only=True):
    """A job as of the commit of a submission, rescheduling or cancellation; see `JobForm`.

    Attributes:
        created: this request created the job.
        again: this is the stored response to an earlier request with the same Idempotency-Key.
        warnings: why no connected worker could start the new job, or that the job which already had its ID ended
            without success; omitted if there are none.
        maybe_delivered: a webhook job has not succeeded, but its receiver may have accepted it.
        required: present, and false, if you submitted the job as required, but a job with its ID exists and is not.
        idempotent: present if a job with this ID exists, and has another value than you submitted: the existing value.
    """

    namespace: str
    id: str
    state: JobStateName
    run_id: str | None
    at: str
    created: bool
    again: bool
    warnings: list[str] | UnsetType = UNSET
    maybe_delivered: bool = False
    required: bool | UnsetType = UNSET
    idempotent: bool | UnsetType | None = UNSET


class JobBatchBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/jobs/batch."""

    jobs: Annotated[list[JobBody], Meta(max_length=MAX_SUBMITTED)]


class SubmissionError(Struct, frozen=True, kw_only=True):
    """The error with which POST /v1/jobs would have answered.

    Attributes:
        status: the HTTP status that this job alone would have got. After 429, send it again with the same Idempotency-Key.
        certainty: `unknown` if an earlier try may have created the job.
    """

    status: int
    code: str | None
    detail: str
    certainty: str


class SubmissionResult(Struct, frozen=True, kw_only=True):
    """What happened to one job of a batch. Exactly one field is null."""

    job: JobChanged | None = None
    error: SubmissionError | None = None


class JobBatchResult(Struct, frozen=True):
    """The results of a batch of jobs, in the order of the request."""

    results: list[SubmissionResult]


def key_in_batch(key: str, namespace: str, job_id: str) -> str:
    """Return the idempotency key of one job of a batch."""
    return derive_key(key, f"submit {namespace}/{job_id}")


AMBIGUOUS_NAME: Final = "ambiguous_name"
"""The error code for a name that both a schedule and a job have."""
JOB_HAS_NO_RUN: Final = "job_has_no_run"
"""The error code for the run of a job that is not due yet, or was cancelled before that."""

SUBMIT_JOB: Final = Mutation("/v1/jobs", JobBody, JobChanged)
SUBMIT_JOBS: Final = Mutation("/v1/jobs/batch", JobBatchBody, JobBatchResult)
RESCHEDULE_JOB: Final = Mutation("/v1/jobs/reschedule", RescheduleBody, JobChanged, Subject.JOB)
CANCEL_JOB: Final = Mutation("/v1/jobs/cancel", JobName, JobChanged, Subject.JOB)
