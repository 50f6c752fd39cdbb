"""Operations on one-off jobs. A job is a hidden one-off schedule, named by `ids.job_name`."""

from typing import Final

from msgspec import UNSET, Struct, UnsetType

from fencepost.models.jobs import CANCEL_JOB
from fencepost.runner.checkpoint.ops.management_ops import DeclaredRoute, Operation
from fencepost.runner.ids import job_name
from fencepost.runner.schedule_spec import ScheduleSpec


class JobQuota(Struct, frozen=True, array_like=True):
    """How many jobs a namespace may retain, and the total bytes of their targets and results."""

    jobs: int
    size: int


FIXED_QUOTA: Final = JobQuota(250_000, 256 << 20)
"""Applies to a submission without a quota of its own."""


class SubmitJob(Struct, frozen=True, tag="submit_job"):
    """Create a job, or return the one that has its name and target.

    Attributes:
        spec: has a single `At` time. Its `deadline_s` applies to tasks too.
        delay_ms: if set, replaces that time with one relative to the commit.
        bounded: the namespace's job quota applies.
        quota: that quota, according to the owner.
        in_batch: its key derives from a batch's key and its name, so no other job can have it.
    """

    operation: Operation
    spec: ScheduleSpec
    delay_ms: int | None
    bounded: bool
    quota: JobQuota | UnsetType = UNSET
    in_batch: bool | UnsetType = UNSET


class CancelJob(Struct, frozen=True, tag="cancel_job"):
    """Cancel a job before it is due, or cancel its run.

    Attributes:
        only_pending: as in `CancelOp`, if the job has a run.
    """

    operation: Operation
    namespace: str
    name: str
    only_pending: bool | UnsetType = UNSET


class RescheduleJob(Struct, frozen=True, tag="reschedule_job"):
    """Postpone a job that is not due yet.

    Attributes:
        delay_ms: if set, replaces `at_ms` with a time relative to the commit.
    """

    operation: Operation
    namespace: str
    name: str
    at_ms: int
    delay_ms: int | None = None


class StartJobs(Struct, frozen=True, tag="start_jobs"):
    """Create the runs of those listed jobs that are due and have none yet."""

    schedule_ids: tuple[str, ...]


class TrackJobs(Struct, frozen=True, tag="track_jobs"):
    """Store when these required jobs are late. They were submitted before the cluster version did that."""

    schedule_ids: tuple[str, ...]


class PruneJobs(Struct, frozen=True, tag="prune_jobs"):
    """Examine up to `limit` jobs, and delete those whose retention ended by `before_ms`."""

    before_ms: int
    limit: int


JobChange = SubmitJob | CancelJob | RescheduleJob

ROUTES: Final = (
    DeclaredRoute(CANCEL_JOB, lambda operation, body: CancelJob(operation, body.namespace, job_name(body.id))),
)
