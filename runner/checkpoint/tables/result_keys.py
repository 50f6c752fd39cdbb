"""Where in `operations` the result of an idempotency key is stored.

Keys are UUIDv7, so most results are appended in time order. The keys of a batch's jobs all have the batch's timestamp,
followed by a hash, and each would change another page. Their results are stored as `TIMESTAMP NAMESPACE/NAME KEY`
instead. A batch may be repeated in any order, so a job's position could not take the place of its name.
"""

from typing import Final

from fencepost.runner.checkpoint.ops import Change
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.schedule_spec import ScheduleSpec

_TIMESTAMP_CHARS: Final = 13


def result_keys(op: Change) -> tuple[str, ...]:
    """Return the keys of the rows that may hold an operation's result. A new result is stored under the first.

    A job may have been sent before cluster version 7, or both alone and in a batch, so either row counts.
    """
    key = op.operation.key
    if type(op) is not SubmitJob:
        return (key,)
    ordered = ordered_key(key, op.spec)
    return (ordered, key) if op.in_batch else (key, ordered)


def ordered_key(key: str, job: ScheduleSpec) -> str:
    """Return the row's key for the result of a job in a batch."""
    return f"{key[:_TIMESTAMP_CHARS]} {job.namespace}/{job.name} {key}"


def idempotency_key_of(row_key: str) -> str:
    """Return the idempotency key whose result a row holds."""
    return row_key.rpartition(" ")[2]
