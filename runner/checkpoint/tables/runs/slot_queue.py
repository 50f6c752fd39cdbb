"""Indexed queries for a schedule's queued and concurrent runs."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import json
import sqlite3
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from fencepost.models.runs import QueuedRun
from fencepost.runner.checkpoint.records import BACKFILLED, Run, RunState
from fencepost.runner.checkpoint.states.run import UNRESOLVED
from fencepost.runner.checkpoint.tables.schema import CONCURRENT, IN_SLOT_QUEUE
from fencepost.runner.ids import format_timestamp

_PENDING: Final = RunState.PENDING
_UNFINISHED: Final = "FROM runs WHERE schedule_id = :id AND ended_ms IS NULL"
_COUNTS: Final = f"SELECT beside, state = 'Pending', backlog, COUNT(*) {_UNFINISHED} AND apart = 0 GROUP BY 1, 2, 3"
_NEWEST: Final = (
    f"SELECT IFNULL(MAX(scheduled_for_ms), -1), EXISTS (SELECT 1 {_UNFINISHED}) FROM runs WHERE schedule_id = :id"
)
# Unconfirmed runs without the slot, left by a restore, may be running and so come before Pending ones.
_NEXT: Final = (
    f"SELECT run_id FROM runs WHERE schedule_id = ? AND {IN_SLOT_QUEUE} ORDER BY state = 'Pending', run_id LIMIT 1"
)
_WAITING: Final = f"FROM runs WHERE schedule_id = ? AND {IN_SLOT_QUEUE} AND state = 'Pending'"
_LIVE: Final = "IFNULL(backlog, 'delayed') = 'delayed'"
_ORIGIN: Final = f"IIF({_LIVE}, IIF(scheduled_for_ms IS NULL, 'triggered', 'scheduled'), 'backfilled')"
_UNCERTAIN: Final = (
    "SELECT schedule_id, run_id FROM json_each(?) wanted CROSS JOIN runs WHERE schedule_id = wanted.value"
    " AND state IN ('Unknown', 'Cancelling') AND apart = 0 AND ended_ms IS NULL"
    f" AND (state = 'Unknown' OR reason = '{UNRESOLVED}') ORDER BY run_id"
)


@dataclass(slots=True)
class QueueCounts:
    """Counts of one schedule's unfinished runs.

    Attributes:
        queued: runs that hold the overlap slot or are queued for it.
        pending: of those, how many are Pending.
        concurrent: concurrent runs that count toward overlap limits.
        newest_ms: the latest scheduled time that has a run.
        backfilled: of those queued, how many were backfilled or rerun.
        delayed: of those queued, how many queued behind those.
    """

    queued: int
    pending: int
    concurrent: int
    newest_ms: int
    backfilled: int = 0
    delayed: int = 0

    def add(self, run: Run, by: int) -> None:
        """Add a run to the counts (`by` = 1) or remove it (-1), unless it is finished or exempt from overlap limits."""
        if run.ended_ms is not None or run.overlap_exempt:
            return
        if run.concurrent:
            self.concurrent += by
        else:
            self.queued += by
            self.pending += by if run.state is _PENDING else 0
            if run.backlog == "delayed":
                self.delayed += by
            elif run.backlog is not None:
                self.backfilled += by


def queue_counts(db: sqlite3.Connection, schedule_id: str) -> QueueCounts:
    """Count a schedule's queued, concurrent, backfilled and delayed runs, and find its newest scheduled time."""
    newest_ms, is_busy = db.execute(_NEWEST, {"id": schedule_id}).fetchone()
    if not is_busy:
        return QueueCounts(0, 0, 0, newest_ms)
    counts = db.execute(_COUNTS, {"id": schedule_id}).fetchall()
    queued = [(pending, count) for concurrent, pending, _, count in counts if not concurrent]
    return QueueCounts(
        queued=sum(count for _, count in queued),
        pending=sum(count for pending, count in queued if pending),
        concurrent=sum(count for concurrent, _, _, count in counts if concurrent),
        backfilled=sum(count for _, _, backlog, count in counts if backlog in BACKFILLED),
        delayed=sum(count for _, _, backlog, count in counts if backlog == "delayed"),
        newest_ms=newest_ms,
    )


def next_queued_run(db: sqlite3.Connection, schedule_id: str) -> str | None:
    """Return the ID of the run next in line for the overlap slot, or None: oldest first, with Pending runs last."""
    found = db.execute(_NEXT, (schedule_id,)).fetchone()
    return None if found is None else str(found[0])


def queued_runs(db: sqlite3.Connection, schedule_id: str) -> list[str]:
    """Return the Pending runs of a schedule that have its slot or wait for it, oldest first, except backfilled ones."""
    return [row[0] for row in db.execute(f"SELECT run_id {_WAITING} AND {_LIVE} ORDER BY run_id", (schedule_id,))]


def count_queued_runs(db: sqlite3.Connection, schedule_id: str) -> int:
    """Return how many runs `queued_runs` would list."""
    count: int = db.execute(f"SELECT COUNT(*) {_WAITING} AND {_LIVE}", (schedule_id,)).fetchone()[0]
    return count


def first_pending_runs(db: sqlite3.Connection, schedule_id: str, limit: int) -> tuple[int, list[QueuedRun]]:
    """Return how many Pending runs have a schedule's slot or wait for it, and up to `limit` of them.

    Live and triggered runs come first, so that a long backfill cannot hide them.
    """
    query = (
        f"SELECT run_id, IFNULL(scheduled_for_ms, triggered_ms), {_ORIGIN}, COUNT(*) OVER () {_WAITING}"
        f" ORDER BY {_LIVE} DESC, run_id LIMIT ?"
    )
    rows = db.execute(query, (schedule_id, limit)).fetchall()
    first = [QueuedRun(run_id, format_timestamp(due_ms), origin) for run_id, due_ms, origin, _ in rows]
    return (rows[0][-1] if rows else 0), first


def previous_duration_ms(db: sqlite3.Connection, run: Run) -> int:
    """Return how long the planned run before this one held the slot, if it was delayed too; otherwise 0."""
    previous = (
        "SELECT IIF(backlog = 'delayed', ended_ms - (SELECT MIN(claimed_ms) FROM attempts WHERE run_id = runs.run_id), 0)"
        " FROM runs WHERE schedule_id = ? AND scheduled_for_ms < ? ORDER BY scheduled_for_ms DESC LIMIT 1"
    )
    found = db.execute(previous, (run.schedule_id, run.scheduled_for_ms)).fetchone()
    return 0 if found is None else found[0] or 0


def concurrent_runs(db: sqlite3.Connection, schedule_id: str) -> list[str]:
    """Return the concurrent runs that count toward overlap limits, oldest first."""
    found = f"SELECT run_id FROM runs WHERE schedule_id = ? AND {CONCURRENT} ORDER BY run_id"
    return [row[0] for row in db.execute(found, (schedule_id,))]


def cancellable_concurrent_runs(db: sqlite3.Connection, schedule_id: str) -> list[str]:
    """Return the concurrent runs that are not yet being cancelled, oldest first."""
    found = f"SELECT run_id FROM runs WHERE schedule_id = ? AND {CONCURRENT} AND state != 'Cancelling' ORDER BY run_id"
    return [row[0] for row in db.execute(found, (schedule_id,))]


def has_later_open_run(db: sqlite3.Connection, schedule_id: str, at_ms: int) -> bool:
    """Return whether an unfinished run scheduled after `at_ms` counts toward overlap limits."""
    later = (
        "SELECT 1 FROM runs WHERE schedule_id = ? AND ended_ms IS NULL AND apart = 0 AND scheduled_for_ms > ? LIMIT 1"
    )
    return db.execute(later, (schedule_id, at_ms)).fetchone() is not None


def unresolved_runs(db: sqlite3.Connection, schedule_ids: Collection[str]) -> dict[str, list[str]]:
    """Return each schedule's Unknown and unresolved runs that count toward overlap limits, oldest first."""
    found: dict[str, list[str]] = {schedule_id: [] for schedule_id in schedule_ids}
    for schedule_id, run_id in db.execute(_UNCERTAIN, (json.dumps(sorted(found)),)):
        found[schedule_id].append(run_id)
    return found
