"""The runs that keep a schedule unhealthy, from cluster version 7.

A run is listed when it fails or becomes Unknown. It leaves when it succeeds or is resolved, and all leave with the
schedule's next live success. The runs' states cannot replace this list: a failed run is Pending during its rerun, and
stays Failed after a live success has cleared its problem. An Unknown run also leaves when it ends as Cancelled or Skipped.

The table is not cached, so writing it needs no flush.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import json
import sqlite3
from collections.abc import Sequence
from typing import Final

from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW, PRESENT_MS

_PRUNED: Final = ""
"""Stands for all listed runs that were pruned. They cannot be rerun, so only a live success removes it."""
_LISTED: Final = "FROM open_failures WHERE schedule_id = :id"
_RUNS: Final = f"FROM runs WHERE schedule_id = :id AND run_id < {BEFORE_NOW}"
_NEWEST_SUCCESS: Final = (
    f"SELECT run_id, IFNULL(scheduled_for_ms, triggered_ms), ended_ms {_RUNS} AND state = 'Succeeded'"
    " ORDER BY run_id DESC LIMIT 1"
)
_LATER_RUNS: Final = f"SELECT 1 {_RUNS} AND run_id > :success_id AND resolution IS NULL"
_LATER_SKIPS: Final = (
    f"SELECT 1 FROM skips WHERE schedule_id = :id AND last_ms > :success_ms AND first_ms <= {PRESENT_MS}"
    " AND resolution IS NULL"
)
# Occurrences after the newest success count without being listed. That covers missed ones, which the catch-up policy
# replaces by a later run, and failures from before the upgrade. Bulk changes go oldest first, so these scan from the end.
_EVIDENCE: Final = (
    ("failed", f"SELECT 1 {_LISTED} AND kind = 'failed'"),
    ("unknown", f"SELECT 1 {_LISTED}"),
    ("failed", f"{_LATER_RUNS} AND state = 'Failed' ORDER BY run_id DESC"),
    ("failed", f"{_LATER_RUNS} AND state = 'Quiesced' AND NOT cancelled ORDER BY run_id DESC"),
    ("unknown", f"{_LATER_RUNS} AND state = 'Unknown'"),
    ("missed", f"{_LATER_RUNS} AND state = 'Skipped' AND reason = '{MISSED_WINDOW}' ORDER BY run_id DESC"),
    ("missed", f"{_LATER_SKIPS} AND reason = '{MISSED_WINDOW}' ORDER BY last_ms DESC"),
)


def add(db: sqlite3.Connection, schedule_id: str, run_id: str, kind: str) -> None:
    insert = "INSERT OR REPLACE INTO open_failures (schedule_id, run_id, kind) VALUES (?, ?, ?)"
    db.execute(insert, (schedule_id, run_id, kind))


def remove(db: sqlite3.Connection, schedule_id: str, run_id: str) -> bool:
    """Remove a run, and return whether it was listed."""
    return db.execute(f"DELETE {_LISTED} AND run_id = :run", {"id": schedule_id, "run": run_id}).rowcount > 0


def remove_unknown(db: sqlite3.Connection, schedule_id: str, run_id: str) -> bool:
    """Remove a run if it is listed for an unknown outcome, and return whether it was."""
    delete = f"DELETE {_LISTED} AND run_id = :run AND kind = 'unknown'"
    return db.execute(delete, {"id": schedule_id, "run": run_id}).rowcount > 0


def clear(db: sqlite3.Connection, schedule_id: str) -> None:
    db.execute(f"DELETE {_LISTED}", {"id": schedule_id})


def merge_pruned(db: sqlite3.Connection, schedule_id: str, run_ids: Sequence[str]) -> None:
    """Replace the rows of pruned runs by one, so that a schedule which never succeeds does not fill the table."""
    delete = f"DELETE {_LISTED} AND run_id IN (SELECT value FROM json_each(:runs))"
    if db.execute(delete, {"id": schedule_id, "runs": json.dumps(run_ids)}).rowcount:
        add(db, schedule_id, _PRUNED, "failed")


def keeps_unhealthy(db: sqlite3.Connection, schedule_id: str, run_id: str) -> bool:
    """Return whether a run without a success is listed, or is later than its schedule's newest success."""
    is_listed = db.execute(f"SELECT 1 {_LISTED} AND run_id = :run", {"id": schedule_id, "run": run_id}).fetchone()
    return is_listed is not None or run_id > newest_success(db, schedule_id)[0]


def first_and_last(db: sqlite3.Connection, schedule_id: str) -> set[str]:
    """Return the IDs of a schedule's oldest and newest listed run."""
    retained = f"{_LISTED} AND run_id > '{_PRUNED}'"
    query = f"SELECT (SELECT MIN(run_id) {retained}), (SELECT MAX(run_id) {retained})"
    return {*db.execute(query, {"id": schedule_id}).fetchone()} - {None}


def newest_success(db: sqlite3.Connection, schedule_id: str) -> tuple[str, int, int]:
    """Return the ID, due time and end of the successful run that was due last; an empty ID and zeros without one."""
    found: tuple[str, int, int] = db.execute(_NEWEST_SUCCESS, {"id": schedule_id}).fetchone() or ("", 0, 0)
    return found


def remaining_problem(db: sqlite3.Connection, schedule_id: str) -> str | None:
    """Return `failed`, `unknown` or `missed` if an occurrence keeps the schedule unhealthy. This needs a flush."""
    success_id, success_ms, _ = newest_success(db, schedule_id)
    values = {"id": schedule_id, "success_id": success_id, "success_ms": success_ms}
    return next((kind for kind, query in _EVIDENCE if db.execute(f"{query} LIMIT 1", values).fetchone()), None)
