"""Remembers the IDs of removed jobs that launched, so that submitting one again is refused (docs/reference/jobs.md).

Each namespace has its own bound, so that a busy one cannot displace the IDs of another. Every voter must use the same
limits, so changing one needs a new `Feature`.
"""

import sqlite3
from collections.abc import Iterator
from typing import Final

from fencepost.runner.schedule_spec import ScheduleSpec

KEPT_MS: Final = 400 * 86_400_000
MAX_PER_NAMESPACE: Final = 1_000_000

_FINISHED: Final = "SELECT finished_ms FROM used_ids WHERE namespace = ? AND name = ?"
_RECORD: Final = "INSERT OR REPLACE INTO used_ids (namespace, name, finished_ms, removed_ms) VALUES (?, ?, ?, ?)"
_OLDEST: Final = "SELECT name, removed_ms FROM used_ids WHERE namespace = ? ORDER BY removed_ms, name LIMIT 1"
_DELETE: Final = "DELETE FROM used_ids WHERE namespace = ? AND name = ?"
_DELETE_EXPIRED: Final = (
    "DELETE FROM used_ids WHERE namespace = :namespace AND name IN (SELECT name FROM used_ids"
    " WHERE namespace = :namespace AND removed_ms < :before_ms ORDER BY removed_ms, name LIMIT :limit)"
)
_WITH_EXPIRED: Final = (
    "SELECT namespace FROM stored WHERE used_ids > 0"
    " AND EXISTS (SELECT 1 FROM used_ids WHERE namespace = stored.namespace AND removed_ms < ?)"
    " ORDER BY namespace LIMIT ?"
)
_COUNT: Final = "SELECT IFNULL(used_ids, 0) FROM stored WHERE namespace = ?"
_ADD_TO_COUNT: Final = "UPDATE stored SET used_ids = IFNULL(used_ids, 0) + ? WHERE namespace = ?"
_MARK_FORGOTTEN: Final = "UPDATE stored SET forgotten_ids_ms = ? WHERE namespace = ?"
_FORGOTTEN: Final = "SELECT namespace, forgotten_ids_ms FROM stored WHERE forgotten_ids_ms >= ? ORDER BY namespace"


def finished_ms(db: sqlite3.Connection, job: ScheduleSpec) -> int | None:
    """Return when the removed job of this name finished, or None if none is remembered."""
    found = db.execute(_FINISHED, (job.namespace, job.name)).fetchone()
    return None if found is None else int(found[0])


def record(db: sqlite3.Connection, job: ScheduleSpec, *, ended_ms: int, now_ms: int) -> None:
    """Remember a job that is being removed. At the bound, it replaces the oldest row of its namespace."""
    if finished_ms(db, job) is None:
        _make_room(db, job.namespace)
    db.execute(_RECORD, (job.namespace, job.name, ended_ms, now_ms))


def _make_room(db: sqlite3.Connection, namespace: str) -> None:
    (count,) = db.execute(_COUNT, (namespace,)).fetchone()
    if count < MAX_PER_NAMESPACE:
        db.execute(_ADD_TO_COUNT, (1, namespace))
        return
    name, removed_ms = db.execute(_OLDEST, (namespace,)).fetchone()
    db.execute(_DELETE, (namespace, name))
    db.execute(_MARK_FORGOTTEN, (removed_ms, namespace))


def delete_expired(db: sqlite3.Connection, now_ms: int, limit: int) -> int:
    """Delete up to `limit` rows that are older than `KEPT_MS`, and return how many."""
    before_ms, total = now_ms - KEPT_MS, 0
    for (namespace,) in db.execute(_WITH_EXPIRED, (before_ms, limit)).fetchall():
        values = {"namespace": namespace, "before_ms": before_ms, "limit": limit - total}
        deleted = db.execute(_DELETE_EXPIRED, values).rowcount
        db.execute(_ADD_TO_COUNT, (-deleted, namespace))
        total += deleted
        if total == limit:
            break
    return total


def forgotten_early(db: sqlite3.Connection, now_ms: int) -> Iterator[tuple[str, int]]:
    """Yield each namespace that lacks IDs because of its bound, with the time at which the latest was removed."""
    yield from db.execute(_FORGOTTEN, (now_ms - KEPT_MS,))
