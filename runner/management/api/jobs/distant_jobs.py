"""Gives a job's `at` the limit of its `delay_ms`. A later time is usually a mistake of units, and would never come."""

from typing import Final

from fencepost.cluster.http.problem import Problem
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.job_ops import RescheduleJob, SubmitJob
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.replies import TITLES
from fencepost.runner.management.definitions.policies import MAX_RETENTION_S
from fencepost.runner.schedule_spec import At

_MAX_DAYS: Final = MAX_RETENTION_S // 86_400


def distance_problem(op: Op, now_ms: int) -> Problem | None:
    """Return the 422 for an operation that makes a job due too far ahead; otherwise None.

    It does not apply to a submission whose ID is in use, because that finds the job and ignores the time.
    """
    if type(op) is SubmitJob and isinstance(op.spec.trigger, At):
        at_ms = op.spec.trigger.instants_ms[0]
    elif type(op) is RescheduleJob:
        at_ms = op.at_ms
    else:
        return None
    if at_ms <= now_ms + MAX_RETENTION_S * 1_000:
        return None
    detail = f"Invalid job: at: {format_timestamp(at_ms)} is too far ahead; the maximum is {_MAX_DAYS} days from now."
    return Problem(422, TITLES[422], detail, "not_done")
