"""Finds the pools whose Pending runs an attestation lets start, by freeing a slot."""

import sqlite3
from collections.abc import Iterable

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import holds_capacity
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schema import PENDING_BY_POOL


def pools_held_up_by(db: sqlite3.Connection, attempts: Iterable[Attempt]) -> list[str]:
    """Return the full pools with Pending runs in which these attempts hold a slot, ordered by name."""
    held = {each.authority for each in attempts if holds_capacity(each) and not each.exempt}
    return [name for name in sorted(held) if _is_contended(db, name)]


def _is_contended(db: sqlite3.Connection, name: str) -> bool:
    pool = queries.pool(db, name)
    if pool is None or pool.held < pool.limit:
        return False
    pending = (f"SELECT 1 FROM {runs} AND pool = ? LIMIT 1" for runs in PENDING_BY_POOL)  # noqa: S608 -- constants only
    return any(db.execute(query, (name,)).fetchone() for query in pending)
