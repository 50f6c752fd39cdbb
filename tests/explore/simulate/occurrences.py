"""Which instants a schedule must account for, by arithmetic of our own, and whether each is there exactly once."""

import sqlite3
from collections import defaultdict
from typing import Any

from tests import promises

Row = dict[str, Any]
MINUTE_MS = 60_000


class OccurrenceChecker:
    """Planned instants up to each watermark, by schedule; those of them that fell due in shadow; those seen as runs."""

    def __init__(self) -> None:
        self.planned: dict[str, list[int]] = defaultdict(list)
        self.shadow: dict[str, list[int]] = defaultdict(list)
        self.runs: dict[str, set[int]] = defaultdict(set)
        self.duplicates: list[str] = []

    def on_watermark_moved(self, before: Row, after: Row) -> None:
        """A watermark moved; what lies between was planned by the definition before."""
        if before["spec"]["trigger"]["type"] in {"after", "news"}:
            return  # it has no calendar: `dependencies.py` knows what one owes that runs after another
        if before["enabled"] and not before.get("deleted_ms"):
            span = (before["watermark_ms"], after["watermark_ms"])
            planned = list(_occurrences_between(before, *span))
            self.planned[before["schedule_id"]] += planned
            self.shadow[before["schedule_id"]] += planned if before["spec"].get("shadow") else []

    def materialised(self, run: Row, floor_ms: int) -> None:
        """A run of a planned instant was made; nothing up to the floor may be, since it may have been forgotten."""
        schedule_id, at_ms = run["schedule_id"], run["scheduled_for_ms"]
        if at_ms in self.runs[schedule_id]:
            self.duplicates.append(f"{schedule_id} has two runs for {at_ms}")
        if at_ms <= floor_ms:
            self.duplicates.append(f"{schedule_id} materialises {at_ms}, which lies before what was pruned")
        self.runs[schedule_id].add(at_ms)

    def check(self, db: sqlite3.Connection) -> list[str]:
        """Return what a checkpoint has too much or too little of."""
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
    trigger = schedule["spec"]["trigger"]
    if trigger["type"] == "every":
        step_ms, anchor_ms = trigger["interval_s"] * 1000, schedule["anchor_ms"]
        first = max(1, (after_ms - anchor_ms) // step_ms + 1)
        return range(anchor_ms + first * step_ms, until_ms + 1, step_ms)
    assert trigger["expression"] == "* * * * *", trigger
    return range(after_ms // MINUTE_MS * MINUTE_MS + MINUTE_MS, until_ms + 1, MINUTE_MS)


def _prune_times(db: sqlite3.Connection) -> dict[str, int]:
    columns = [row[1] for row in db.execute("PRAGMA table_info(schedules)")]
    if "pruned_before_ms" not in columns:
        return {}
    return dict(db.execute("SELECT schedule_id, pruned_before_ms FROM schedules"))
