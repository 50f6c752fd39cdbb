"""Answers a repeated submission from a read, so that an outbox sweep stores nothing and uses no rate limit.

`apply.jobs.find_without_storing` decides when that is safe. Any other submission goes to the state machine.
"""

import asyncio
import sqlite3
from collections.abc import Sequence
from functools import partial
from itertools import batched
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.apply.jobs import find_without_storing
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.jobs.same_job import find_same_job, may_be_same_job
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import unavailable
from fencepost.runner.management.api.stored_results import scope_refusal

JOBS_PER_STEP: Final = 25


async def find_job(voter: Voter, principal: Principal, op: SubmitJob) -> OpResult | None:
    """Like `find_jobs` for one submission. A new job does not wait for the confirmation of ownership."""

    def find_unconfirmed(db: sqlite3.Connection) -> OpResult | None:
        if not job_rows.names_in_use(db, [op.spec.full_name]):  # most jobs are new, and this is the cheapest test
            return None
        return _find(db, voter=voter, principal=principal, ops=[op])[0]

    unconfirmed = await voter.node.read(find_unconfirmed)
    if unconfirmed is None:
        return None
    (result,) = await find_jobs(voter, principal, [op])
    return result


async def find_jobs(voter: Voter, principal: Principal, ops: Sequence[SubmitJob]) -> list[OpResult | None]:
    """Return the result that the state machine would give each submission, or None where it must be submitted.

    Raises:
        Problem: 503 if this voter cannot confirm that it is the owner.
    """
    if not ops:
        return []
    # A deposed owner could report a job as waiting that its successor has cancelled.
    if not (await voter.confirm_leadership() and voter.owner.is_owner):
        raise unavailable("This voter could not confirm that it still leads")
    results: list[OpResult | None] = []
    for step in batched(ops, JOBS_PER_STEP, strict=False):
        results += await voter.node.read(partial(_find, voter=voter, principal=principal, ops=step))
        await asyncio.sleep(0)  # a read that need not wait does not yield
    return results


def _find(
    db: sqlite3.Connection, *, voter: Voter, principal: Principal, ops: Sequence[SubmitJob]
) -> list[OpResult | None]:
    commit = Commit.read_only(db, 0, voter.node.cluster_version)

    def find(op: SubmitJob) -> OpResult | None:
        result = find_without_storing(commit, op)
        if result is None or scope_refusal(commit, principal, op) is not None:
            return None
        if result.kind == "done":
            return result
        if find_same_job(db, op.spec, voter.owner.fleet()) is not None:
            return result  # the route's review of the conflict returns that job
        # The refusal of a single request must be stored, because only its replay tells a client that the key is settled.
        return result if op.in_batch and may_be_same_job(db, op.spec) else None

    return [find(op) for op in ops]
