"""Decides once per key whether a bulk action begins, or is refused because its schedule does not exist.

The items of an action have keys of their own, so nothing else shows that it has begun. Both outcomes are stored under
the action's `start_key`, and whichever commits first excludes the other.
"""

import sqlite3
from functools import partial
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.uuid7 import derive_key
from fencepost.runner.checkpoint.apply.idempotency import START_DIGEST, start_key
from fencepost.runner.checkpoint.ops.management_ops import Operation, ReserveKey
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import job_name
from fencepost.runner.management.api.access.permissions import visible_schedule
from fencepost.runner.management.api.parameters import split_name
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import not_applied, result_problem, unavailable
from fencepost.runner.management.api.stored_refusals import store_refusal
from fencepost.runner.management.api.stored_results import KEY_REUSED, may_replace_not_found, needs_access_check

MAX_EXAMINED: Final = 10_000
"""How many stored results are searched for the items of an action."""


async def record_start(voter: Voter, operation: Operation, principal: Principal) -> None:
    """Record that a bulk action has begun, before any item is submitted. Raises its refusal if one is stored."""
    start = _start_of(operation)
    # A stored result never changes, so later batches need no log entry.
    if (stored := await voter.node.read(lambda db: queries.stored_result(db, start.key))) is not None:
        result = replace(stored[1], again=True)
    else:
        result = await _reserve(voter, start)
    if result.kind == "refused":
        # The refusal names the schedule of the first request, which this one need not repeat.
        raise result_problem(KEY_REUSED if needs_access_check(principal, result) else result)


async def require_schedule(voter: Voter, operation: Operation, principal: Principal, schedule: str) -> None:
    """Raise a 404 for an unknown schedule, and store it unless the action has begun.

    No other batch of the action may be in flight.
    """
    name = split_name(schedule, "schedule")
    try:
        await voter.node.read(lambda db: visible_schedule(db, principal, name))
    except Problem as problem:
        if await voter.node.read(partial(_may_have_changed_items, key=operation.key)):
            raise
        stored = await store_refusal(voter, _start_of(operation), problem)
        if stored is None or not may_replace_not_found(principal, stored):
            raise
        raise result_problem(stored) from problem


def _start_of(operation: Operation) -> Operation:
    return replace(operation, key=start_key(operation.key), digest=START_DIGEST)


async def _reserve(voter: Voter, start: Operation) -> OpResult:
    try:
        return await voter.owner.submit(ReserveKey(start))
    except NotApplied as error:
        raise not_applied(error) from error
    except OutcomeUnknown as error:  # this operation changes no work, so the request is not done either way
        raise unavailable("Leadership was lost before the bulk action began; try again") from error


def _may_have_changed_items(db: sqlite3.Connection, *, key: str) -> bool:
    """Return whether an action may have changed anything. One that began before cluster version 7 recorded no start."""
    results = queries.results_of_same_millisecond(db, key, MAX_EXAMINED)  # a derived key keeps the timestamp
    if len(results) == MAX_EXAMINED:
        return True
    return any(_is_changed_item(key, item_key, result) for item_key, result in results)


def _is_changed_item(key: str, item_key: str, result: OpResult) -> bool:
    """Return whether a stored result is that of a rerun or cancellation by the bulk action with this key."""
    if result.kind != "done":
        return False
    detail = result.detail
    changes = [f"rerun {detail.get('run_id')}", f"cancel {detail.get('run_id')}"]
    if "namespace" in detail and "id" in detail:
        changes.append(f"cancel {detail['namespace']}/{job_name(detail['id'])}")
    return any(derive_key(key, change) == item_key for change in changes)
