"""Successes that workers reported after a restore, of attempts that the backup lacks.

Their runs may have no row, and a report names neither schedule nor occurrence, so they are kept by run ID.
"""

import sqlite3
from typing import Final

MAX_ROWS: Final = 10_000
_TRIM: Final = (
    "DELETE FROM lost_successes WHERE run_id = (SELECT MIN(run_id) FROM lost_successes)"
    " AND (SELECT COUNT(*) FROM lost_successes) > ?"
)


def record(db: sqlite3.Connection, run_id: str) -> None:
    """Add a run. Beyond `MAX_ROWS`, forget the one with the earliest scheduled time."""
    db.execute("INSERT OR IGNORE INTO lost_successes (run_id) VALUES (?)", (run_id,))
    db.execute(_TRIM, (MAX_ROWS,))


def contains(db: sqlite3.Connection, run_id: str) -> bool:
    return db.execute("SELECT 1 FROM lost_successes WHERE run_id = ?", (run_id,)).fetchone() is not None
