"""Stores refusals that precede the state machine, because only a stored result settles an idempotency key.

A refusal from the current state says nothing about an earlier try: that may have taken effect, or may still be queued.
`apply_once` decides between them, as whichever operation commits first gives the key its result.
"""

from http import HTTPStatus

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.problem import Problem
from fencepost.models.once import TRIGGER_REFUSALS
from fencepost.runner.checkpoint.ops.management_ops import Operation, Refuse
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.api.ports import Voter


class RangeInFuture(Problem):
    """The refusal of a time range that has not ended yet."""


async def store_refusal(voter: Voter, operation: Operation, problem: Problem) -> OpResult | None:
    """Make the refusal of an unknown name, a future range or a period the result of its key; return the key's refusal.

    Any other refusal leaves the key unused, because programs send the corrected request under it.
    Returns None for those, if the refusal cannot be stored, or if an earlier try took effect.
    """
    depends_on_time = isinstance(problem, RangeInFuture) or problem.code in TRIGGER_REFUSALS
    if problem.status != HTTPStatus.NOT_FOUND and not depends_on_time:
        return None
    try:
        result = await voter.owner.submit(Refuse(operation, problem.code, problem.body().decode()))
    except NotApplied, OutcomeUnknown:
        return None
    return result if result.kind == "refused" else None
