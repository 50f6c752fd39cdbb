"""Finds the pools whose Pending runs an attestation lets start, by freeing a slot."""

import sqlite3
from collections.abc import Callable, Iterable

from fencepost.runner.checkpoint.records import Attempt, Pool
from fencepost.runner.checkpoint.states.attempt import holds_capacity
from fencepost.runner.checkpoint.tables.schema import PENDING_BY_POOL


def pools_held_up_by(
    db: sqlite3.Connection, attempts: Iterable[Attempt], find_pool: Callable[[str], Pool | None]
) -> list[str]:
    """Return the full pools with Pending runs in which these attempts hold a slot, ordered by name.

    Args:
        find_pool: should have a cache if this is called for each attempt, because a query counts all that hold a slot.
    """
    held = {each.authority for each in attempts if holds_capacity(each) and not each.exempt}
    return [name for name in sorted(held) if _is_contended(db, find_pool(name))]


def _is_contended(db: sqlite3.Connection, pool: Pool | None) -> bool:
    if pool is None or pool.held < pool.limit:
        return False
    pending = (f"SELECT 1 FROM {runs} AND pool = ? LIMIT 1" for runs in PENDING_BY_POOL)  # noqa: S608 -- constants only
    return any(db.execute(query, (pool.name,)).fetchone() for query in pending)
