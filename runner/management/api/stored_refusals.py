"""Stores refusals that precede the state machine, because only a stored result settles an idempotency key.

A refusal from the current state says nothing about an earlier try: that may have taken effect, or may still be queued.
`apply_once` decides between them, as whichever operation commits first gives the key its result.
"""

from typing import Final

from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import LOST_RESULT_CODES
from fencepost.models.keys import KEY_REUSED, KeyClosed, is_lasting_refusal
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation, Refuse, ReserveKey
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import (
    CONFLICT,
    TITLES,
    json_reply,
    not_applied,
    refusal_problem,
    unavailable,
)

_CLOSED: Final = Problem(CONFLICT, TITLES[CONFLICT], "Refused: this key is closed.", "not_done", code="key_closed")
_BULK_DIGEST: Final = "bulk"
"""The same for every batch, because all batches of an action share its key."""


async def store_refusal(voter: Voter, operation: Operation, problem: Problem) -> OpResult | None:
    """Make a lasting refusal the result of its key, and return the refusal that the key has then.

    Returns None if the refusal is temporary, if it cannot be stored, or if an earlier try took effect.
    """
    if not is_lasting_refusal(problem.status, problem.code, problem.fields.get("retry_after_s")):
        return None
    if not _can_store(voter):
        return None
    try:
        result = await voter.owner.submit(_refusal(operation, problem))
    except (NotApplied, OutcomeUnknown):
        return None
    return result if result.kind == "refused" else None


async def close_key(voter: Voter, operation: Operation) -> Reply:
    """Store a refusal under a key that has no result, and report whether any request took effect under it."""
    result = await _stored_or_submitted(voter, _refusal(operation, _CLOSED))
    return json_reply(KeyClosed(unused=result.kind == "refused"))


async def reserve_key(voter: Voter, operation: Operation) -> None:
    """Record that a bulk action has begun, before any item is submitted. Raises a 422 if its key has a refusal.

    Without this record, the key would look unused after the action has changed runs.
    """
    if not _can_store(voter):
        return
    result = await _stored_or_submitted(voter, ReserveKey(replace(operation, digest=_BULK_DIGEST)))
    if result.kind == "refused":
        raise refusal_problem(KEY_REUSED, {"reason": KEY_REUSED, "again": False})


async def _stored_or_submitted(voter: Voter, op: Refuse | ReserveKey) -> OpResult:
    """Return the result of the operation's key, whichever request it is from. Submit the operation if there is none."""

    async def read_result() -> OpResult | None:
        stored = await voter.node.read(lambda db: queries.stored_result(db, op.operation.key))
        return None if stored is None else stored[1]

    # A stored result never changes, so even a deposed owner reads it correctly.
    if (result := await read_result()) is not None:
        return result
    try:
        submitted = await voter.owner.submit(op)
    except NotApplied as error:
        raise not_applied(error) from error
    except OutcomeUnknown as error:  # this operation changes no work, so the request is not done either way
        raise unavailable("Leadership was lost before the key was recorded; try again") from error
    if submitted.reason in LOST_RESULT_CODES:
        raise refusal_problem(submitted.reason)
    if submitted.reason != KEY_REUSED:
        return submitted
    if (result := await read_result()) is None:  # another request came first, and its result was pruned since
        raise refusal_problem("key_too_old")
    return result


def _refusal(operation: Operation, problem: Problem) -> Refuse:
    return Refuse(operation, problem.code, problem.body().decode())


def _can_store(voter: Voter) -> bool:
    return Feature.STORED_REFUSALS.is_in(voter.node.status().cluster_version)
