"""Decides which work the owner announces to the other voters, so that its silence starts no election.

An announcement delays the replacement of an owner that hangs. Only large bulk operations get one, and not those that
the caller's target patterns rule out. Its role and namespaces were checked before the operation was built.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

from msgspec import UNSET

from fencepost.runner.checkpoint.apply.target_scope import ScopeCheck, allows_definition
from fencepost.runner.checkpoint.ops import Change, Op
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.owner.op_queue import QueuedOp, rows_of
from fencepost.runner.ports import Node

LONG_ROWS: Final = 200
LONG_BYTES: Final = 128 << 10
"""Bulk operations are long from either size on: roughly a tenth of the election timeout, in CPU time."""


def is_long_check(op: Apply, targets: Sequence[str] | None) -> bool:
    """Return whether to announce the comparison of a whole apply with the stored schedules."""
    return rows_of(op) >= LONG_ROWS and _allows_definitions(op, targets)


async def is_long_batch(node: Node, entries: Sequence[QueuedOp], now_ms: int) -> bool:
    """Return whether to announce the planning or the command of these operations."""
    bulk = [entry for entry in entries if entry.rows > 1]
    if not _is_large(bulk):
        return False

    def select_in_scope(db: sqlite3.Connection) -> list[QueuedOp]:
        commit = Commit.read_only(db, now_ms, node.cluster_version)
        return [entry for entry in bulk if _is_in_scope(commit, entry.op)]

    return _is_large(await node.read(select_in_scope))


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
