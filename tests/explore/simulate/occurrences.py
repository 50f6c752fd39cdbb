"""Computes occurrences independently of the product, and checks that each is recorded exactly once."""

import sqlite3
from collections import defaultdict
from typing import Any

from tests import promises

Row = dict[str, Any]
MINUTE_MS = 60_000


class OccurrenceChecker:
    """Tracks, by schedule, the occurrences up to the watermark, those due in shadow mode, and those with runs."""

    def __init__(self) -> None:
        self.planned: dict[str, list[int]] = defaultdict(list)
        self.shadow: dict[str, list[int]] = defaultdict(list)
        self.runs: dict[str, set[int]] = defaultdict(set)
        self.duplicates: list[str] = []

    def on_watermark_moved(self, before: Row, after: Row) -> None:
        """Record the occurrences between two watermarks, according to the earlier definition."""
        if before["spec"]["trigger"]["type"] in {"after", "news"}:
            return  # no calendar; `DependencyChecker` covers dependent schedules
        if before["enabled"] and not before.get("deleted_ms"):
            span = (before["watermark_ms"], after["watermark_ms"])
            planned = list(_occurrences_between(before, *span))
            self.planned[before["schedule_id"]] += planned
            self.shadow[before["schedule_id"]] += planned if before["spec"].get("shadow") else []

    def materialised(self, run: Row, floor_ms: int) -> None:
        """Record a new run, and note a violation if it is a duplicate or at or before the prune time `floor_ms`."""
        schedule_id, at_ms = run["schedule_id"], run["scheduled_for_ms"]
        if at_ms in self.runs[schedule_id]:
            self.duplicates.append(f"{schedule_id} has two runs for {at_ms}")
        if at_ms <= floor_ms:
            self.duplicates.append(f"{schedule_id} materialises {at_ms}, which lies before what was pruned")
        self.runs[schedule_id].add(at_ms)

    def check(self, db: sqlite3.Connection) -> list[str]:
        """Return violations for missing, duplicate or wrongly launched occurrences, ignoring pruned history."""
        found = list(self.duplicates)
        pruned = _prune_times(db)
        for schedule_id, planned in self.planned.items():
            floor_ms = pruned.get(schedule_id) or 0
            wanted = [at_ms for at_ms in planned if at_ms > floor_ms]
            runs = db.execute(
                "SELECT scheduled_for_ms FROM runs WHERE schedule_id = ? AND scheduled_for_ms > ?",
                (schedule_id, floor_ms),
            )
            ranges = db.execute(
                "SELECT first_ms, last_ms, count FROM skips WHERE schedule_id = ? AND last_ms > ?",
                (schedule_id, floor_ms),
            )
            broken = [
                *promises.check_occurrences(wanted, [at_ms for (at_ms,) in runs], ranges, floor_ms),
                *promises.check_shadow(self.shadow[schedule_id], self.runs[schedule_id]),
            ]
            found += [f"{schedule_id}: {each}" for each in broken]
        return found


def _occurrences_between(schedule: Row, after_ms: int, until_ms: int) -> range:
    """Return the times in (`after_ms`, `until_ms`] of an interval or every-minute cron schedule."""
    trigger = schedule["spec"]["trigger"]
    if trigger["type"] == "every":
        step_ms, anchor_ms = trigger["interval_s"] * 1000, schedule["anchor_ms"]
        first = max(1, (after_ms - anchor_ms) // step_ms + 1)
        return range(anchor_ms + first * step_ms, until_ms + 1, step_ms)
    assert trigger["expression"] == "* * * * *", trigger
    return range(after_ms // MINUTE_MS * MINUTE_MS + MINUTE_MS, until_ms + 1, MINUTE_MS)


def _prune_times(db: sqlite3.Connection) -> dict[str, int]:
    """Return `pruned_before_ms` by schedule ID, if the column exists."""
    columns = [row[1] for row in db.execute("PRAGMA table_info(schedules)")]
    if "pruned_before_ms" not in columns:
        return {}
    return dict(db.execute("SELECT schedule_id, pruned_before_ms FROM schedules"))
