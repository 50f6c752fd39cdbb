"""Queries the attempts that can be attested."""

import sqlite3
from collections.abc import Iterator
from typing import Final

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.events import newest_of_attempt_ms
from fencepost.runner.checkpoint.tables.schema import ATTESTABLE, OPEN

_BY_INCARNATION: Final = f"{ATTESTABLE} AND worker = ? AND incarnation = ? ORDER BY run_id, n LIMIT ?"
_AFTER: Final = (
    f"{ATTESTABLE} AND (worker, incarnation, run_id, n) > (?, ?, ?, ?) ORDER BY worker, incarnation, run_id, n"
)
_AWAITED: Final = (
    f"SELECT COUNT(*) FROM attempts WHERE {OPEN} AND worker = ? AND incarnation = ?"  # noqa: S608 -- constants of this package
    " AND state != 'Claimed' AND unresolved = 0"
)
_UNRESOLVED: Final = f"SELECT COUNT(*) FROM attempts WHERE {ATTESTABLE} AND released = 0"  # noqa: S608 -- the same
_BY_POOL: Final = (
    "SELECT authority, COUNT(*) FROM attempts INDEXED BY attempts_attestable"  # noqa: S608 -- the same
    f" WHERE {ATTESTABLE} AND released = 0 AND exempt IS NULL GROUP BY authority ORDER BY authority"
)

Cursor = tuple[str, str, str, int]
"""A pagination cursor: worker, incarnation, run and attempt."""
FIRST_CURSOR: Final[Cursor] = ("", "", "", 0)


def of_incarnation(db: sqlite3.Connection, worker: str, incarnation: str, limit: int) -> list[Attempt]:
    """Return up to `limit` of an incarnation's Unknown attempts and unresolved stops, ordered by run and number."""
    return list(queries.attempts_where(db, _BY_INCARNATION, (worker, incarnation, limit)))


def iter_attestable(db: sqlite3.Connection, after: Cursor = FIRST_CURSOR) -> Iterator[Attempt]:
    """Yield Unknown attempts and unresolved stops after a cursor, ordered by worker, incarnation, run and number."""
    return queries.attempts_where(db, _AFTER, after)


def count_unresolved(db: sqlite3.Connection) -> int:
    """Count the Unknown attempts and unresolved stops that are not released, and so still hold pool capacity."""
    count: int = db.execute(_UNRESOLVED).fetchone()[0]
    return count


def unresolved_by_pool(db: sqlite3.Connection) -> dict[str, int]:
    """Count the slots that such attempts hold in each pool that has any, ordered by name."""
    return dict(db.execute(_BY_POOL).fetchall())


def count_in_flight(db: sqlite3.Connection, worker: str, incarnation: str) -> int:
    """Count an incarnation's permitted attempts that are neither finished nor lost."""
    count: int = db.execute(_AWAITED, (worker, incarnation)).fetchone()[0]
    return count


def last_transition_ms(db: sqlite3.Connection, attempt: Attempt) -> int | None:
    """Return when an attempt last changed state; None if its events were pruned."""
    return newest_of_attempt_ms(db, attempt.run_id, attempt.n)
