"""Decides which work the owner announces to the other voters, so that its silence starts no election.

An announcement delays the replacement of an owner that hangs. Only operations on many rows get one, and not those that
the caller's target patterns rule out. Its role and namespaces were checked before the operation was built.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

from msgspec import UNSET

from fencepost.cluster.errors import NotApplied
from fencepost.runner.checkpoint.apply.access.target_scope import ScopeCheck, allows_definition
from fencepost.runner.checkpoint.ops import Change, Op
from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.owner.op_queue import QueuedOp, checked_size, rows_of
from fencepost.runner.ports import Node

LONG_ROWS: Final = 200
LONG_BYTES: Final = 128 << 10
"""Bulk operations are long from either size on: roughly a tenth of the election timeout, in CPU time."""
LONG_REWRITE_ROWS: Final = 10_000
"""The same for rows that one SQL statement changes."""


def is_long_check(op: Apply, targets: Sequence[str] | None) -> bool:
    """Return whether to announce the comparison of a whole apply with the stored schedules."""
    try:
        is_large = rows_of(op) >= LONG_ROWS or checked_size(op) >= LONG_BYTES
    except NotApplied:  # it fits in no command, but is refused only after its checks
        is_large = True
    return is_large and _allows_definitions(op, targets)


async def is_long_batch(node: Node, entries: Sequence[QueuedOp], now_ms: int) -> bool:
    """Return whether to announce the planning or the command of these operations."""
    bulk = [entry for entry in entries if entry.rows > 1]
    rewrites = [entry.op for entry in entries if _may_rewrite_many(entry.op)]
    if not ((bulk and _is_large(bulk)) or rewrites):
        return False

    def is_long(db: sqlite3.Connection) -> bool:
        commit = Commit.read_only(db, now_ms, node.cluster_version)
        if any(_rewrites_many(db, op) and _is_in_scope(commit, op) for op in rewrites):
            return True
        return _is_large([entry for entry in bulk if _is_in_scope(commit, entry.op)])

    return await node.read(is_long)


def _may_rewrite_many(op: Op) -> bool:
    return type(op) is RewindClock or (type(op) is Apply and any(spec.is_rule for spec in op.schedules))


def _rewrites_many(db: sqlite3.Connection, op: Op) -> bool:
    """A rewind must move all deadlines back at once, and a new rule marks every failing schedule as not yet reported."""
    return type(op) is RewindClock or schedule_lists.count_troubled(db, LONG_REWRITE_ROWS) == LONG_REWRITE_ROWS


def _is_large(entries: Sequence[QueuedOp]) -> bool:
    return sum(entry.rows for entry in entries) >= LONG_ROWS or sum(entry.size for entry in entries) >= LONG_BYTES


def _is_in_scope(commit: Commit, op: Op) -> bool:
    """Predict the state machine's check of the caller's target patterns."""
    if not isinstance(op, Change) or op.operation.targets is UNSET:
        return True
    # Checking the stored schedules that an apply replaces is itself long work.
    if isinstance(op, Apply):
        return _allows_definitions(op, op.operation.targets)
    return ScopeCheck(commit, op.operation.targets).check_change(op) is None


def _allows_definitions(op: Apply, targets: Sequence[str] | None) -> bool:
    return targets is None or all(allows_definition(targets, spec) for spec in op.schedules)
