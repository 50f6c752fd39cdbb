"""The recent permits that count toward a rate. They outlive their runs, so retention cannot hide one.

Their times are those of the owner's rate clock (`runner.owner.rate_clock`). The permits of a *subject* are numbered
consecutively, so two seeks count those of any window.
"""

import sqlite3
from typing import Final, NamedTuple

WHOLE_POOL: Final = ""
"""The subject of a pool's own rate."""

_OF_SUBJECT: Final = "FROM permits WHERE pool = :pool AND subject = :subject"
_LAST_NUMBER: Final = f"SELECT n {_OF_SUBJECT} ORDER BY at_ms DESC, n DESC LIMIT 1"
_RECORD: Final = (
    f"INSERT INTO permits (pool, subject, at_ms, n) VALUES (:pool, :subject, :at_ms, 1 + IFNULL(({_LAST_NUMBER}), 0))"  # noqa: S608 -- constants only
)
_WINDOW: Final = f"SELECT ({_LAST_NUMBER}) - n + 1, at_ms {_OF_SUBJECT} AND at_ms > :after_ms ORDER BY at_ms, n LIMIT 1"
_OLD: Final = "FROM permits INDEXED BY permits_by_age WHERE pool = ? AND (subject != '') = ? AND at_ms <= ?"
_FORGET: Final = (
    "DELETE FROM permits WHERE (pool, subject, at_ms, n) IN"  # noqa: S608 -- constants only
    f" (SELECT pool, subject, at_ms, n {_OLD} ORDER BY at_ms, subject, n LIMIT ?)"
)


class Window(NamedTuple):
    """The permits after some time: how many there are, and when the first was granted."""

    permits: int
    first_ms: int


def subject_of_group(namespace: str, group: str) -> str:
    return f"{namespace}/{group}"


def record(db: sqlite3.Connection, pool: str, subject: str, at_ms: int) -> None:
    """Add a permit, which must not be older than its subject's last."""
    db.execute(_RECORD, {"pool": pool, "subject": subject, "at_ms": at_ms})


def window(db: sqlite3.Connection, pool: str, subject: str, after_ms: int) -> Window | None:
    """Return a subject's permits after a time; None if it has none."""
    row = db.execute(_WINDOW, {"pool": pool, "subject": subject, "after_ms": after_ms}).fetchone()
    return None if row is None else Window(*row)


def has_any(db: sqlite3.Connection) -> bool:
    return db.execute("SELECT 1 FROM permits WHERE pool > '' LIMIT 1").fetchone() is not None


def has_until(db: sqlite3.Connection, pool: str, until_ms: int, *, of_groups: bool) -> bool:
    """Return whether a pool, or any of its groups, has a permit up to this time."""
    return db.execute(f"SELECT 1 {_OLD} LIMIT 1", (pool, of_groups, until_ms)).fetchone() is not None


def forget(db: sqlite3.Connection, pool: str, until_ms: int, limit: int, *, of_groups: bool) -> None:
    """Delete up to `limit` of the permits that `has_until` finds, oldest first."""
    db.execute(_FORGET, (pool, of_groups, until_ms, max(limit, 0)))
