"""Stores a job's return value in the command that confirms its success, and charges it to the namespace's quota."""

from msgspec import UNSET

from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables.jobs import job_results, job_rows
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.worker.protocol import Finish
from fencepost.worker.protocol.returned import OVER_QUOTA, Returned


def store_returned(commit: Commit, run: Run, finish: Finish) -> None:
    """Store any value of the report that has just made an attempt Succeeded, in place of an earlier success's.

    The success stands whatever becomes of the value. Without the check of the quota, a backlog of small jobs could
    fill the disks with large results.
    """
    if finish.returned is UNSET or not run.is_job:
        return
    cache, returned = commit.cache, finish.returned
    delete_returned(commit, run.namespace, run.schedule_id)
    limit = job_rows.quota_bytes(cache.db, run.schedule_id)
    if returned.value and limit is not None:
        _, used = cache.job_usage(run.namespace)
        if used + len(returned.value.encode()) > limit:
            returned = Returned(problem=OVER_QUOTA)
    cache.charge_job_bytes(run.namespace, job_results.insert(cache.db, run.schedule_id, finish.attempt, returned))


def delete_returned(commit: Commit, namespace: str, schedule_id: str) -> None:
    """Delete any stored value of a job, and refund its size."""
    if size := job_results.delete(commit.cache.db, schedule_id):
        commit.cache.charge_job_bytes(namespace, -size)
