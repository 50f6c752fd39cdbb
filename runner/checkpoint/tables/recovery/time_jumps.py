"""The spans that cluster time jumped over, and the runs that it reached ahead of the real time."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from typing import Final

from fencepost.runner.checkpoint.tables.schema import IS_JOB
from fencepost.runner.ids import MAX_TIMESTAMP_MS

MIN_JUMP_MS: Final = 2 * 3_600_000
"""Shorter jumps are not recorded, because an idle owner commits only once an hour."""
MAX_JUMPS: Final = 100
"""Only the latest jumps are kept."""

IS_RELATIVE: Final = (
    f"EXISTS (SELECT 1 FROM schedules WHERE schedules.schedule_id = runs.schedule_id AND {IS_JOB}"
    " AND (watermark_ms = schedules.created_ms OR job_delayed_ms > :to))"
)
"""SQL: the run is a one-off job without a delay, or with one that counted from a cluster time later than `:to`."""
_IF_REWOUND: Final = "FROM head WHERE id = 1 AND EXISTS (SELECT 1 FROM time_jumps WHERE from_ms > now_ms)"
PRESENT_MS: Final = f"IFNULL((SELECT now_ms {_IF_REWOUND}), {MAX_TIMESTAMP_MS})"
"""SQL: an upper bound of the times of runs, except those that are left from a time that was rewound."""
BEFORE_NOW: Final = f"IFNULL((SELECT printf('%08x-%04x~', now_ms >> 16, now_ms & 0xffff) {_IF_REWOUND}), '~')"
"""SQL: the same for their IDs."""

_IS_EARLY: Final = (
    "SELECT IFNULL(triggered_ms, scheduled_for_ms) FROM runs WHERE run_id = :run AND scheduled_for_ms IS NOT NULL"
    f" AND IFNULL(triggered_ms, scheduled_for_ms) > :to AND NOT {IS_RELATIVE}"
)
_TRIM: Final = "DELETE FROM time_jumps WHERE from_ms <= (SELECT from_ms FROM time_jumps WHERE from_ms > 0 ORDER BY 1 DESC LIMIT 1 OFFSET ?)"


def sql_happened_since(at: str, since: str) -> str:
    """Return SQL for `at >= since`, in which a time that a rewind left in the future counts as that of the rewind.

    A bound that is nearer to that future than to the present was read from the wrong clock, and is compared as it is.
    """
    is_comparable = f"{at} <= {PRESENT_MS} OR {at} - {since} < {since} - {PRESENT_MS}"
    return f"{at} >= {since} AND ({is_comparable} OR {_sql_rewound(at)} >= {since})"


def happened_ms(db: sqlite3.Connection, at_ms: int) -> int:
    """Return a recorded time, or the time of the rewind that left it in the future."""
    query = f"SELECT IIF(:at <= {PRESENT_MS}, :at, {_sql_rewound(':at')})"
    found: int = db.execute(query, {"at": at_ms}).fetchone()[0]
    return found


def _sql_rewound(at: str) -> str:
    """Return SQL for where the latest rewind over a time ended, or else for that time."""
    return f"IFNULL((SELECT MAX(to_ms) FROM time_jumps WHERE to_ms < from_ms AND from_ms >= {at}), {at})"


def record(db: sqlite3.Connection, from_ms: int, to_ms: int) -> None:
    """Record the times of two consecutive commands. After a rewind, the second is the earlier one."""
    db.execute("INSERT OR REPLACE INTO time_jumps (from_ms, to_ms) VALUES (?, ?)", (from_ms, to_ms))
    db.execute(_TRIM, (MAX_JUMPS,))


def latest_rewound_ms(db: sqlite3.Connection, until_ms: int) -> int:
    """Return the latest time up to `until_ms` from which the cluster was rewound, or 0."""
    query = "SELECT IFNULL(MAX(from_ms), 0) FROM time_jumps WHERE from_ms <= ? AND to_ms < from_ms"
    found: int = db.execute(query, (until_ms,)).fetchone()[0]
    return found


def landing_ms(db: sqlite3.Connection, at_ms: int) -> int:
    """Return where the jump over a time ended, or that time itself if no jump passed over it."""
    query = "SELECT IFNULL(MAX(to_ms), :at) FROM time_jumps WHERE from_ms <= :at AND to_ms > :at"
    found: int = db.execute(query, {"at": at_ms}).fetchone()[0]
    return found


def latest_landing_ms(db: sqlite3.Connection, longer_than_ms: int) -> int | None:
    """Return where the latest jump of more than this length ended, or None."""
    query = "SELECT MAX(to_ms) FROM time_jumps WHERE to_ms - from_ms > ?"
    found: int | None = db.execute(query, (longer_than_ms,)).fetchone()[0]
    return found


def early_until_ms(db: sqlite3.Connection, run_id: str, clocks_ms: int) -> int | None:
    """Return a run's due time if the voters' clocks have not reached it; otherwise None."""
    found: tuple[int] | None = db.execute(_IS_EARLY, {"run": run_id, "to": clocks_ms}).fetchone()
    return None if found is None else found[0]


def present_ms(db: sqlite3.Connection) -> int | None:
    """Return cluster time if it was rewound and has not caught up, so that some runs are dated later; else None."""
    found: tuple[int] | None = db.execute(f"SELECT now_ms {_IF_REWOUND}").fetchone()
    return None if found is None else found[0]
