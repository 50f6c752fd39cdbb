"""Schedules pruning of old history in small batches.

A sweep visits every schedule, however long that takes. A schedule that had rows to prune is then revisited after every
few runs, so pruning keeps pace with new runs.
"""

import sqlite3
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.periods import Unit, period_in, unit_of
from fencepost.runner.checkpoint.apply.runs.expired import expired_history, is_tombstone_expired
from fencepost.runner.checkpoint.ops import VERSION, Op
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Prune
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.planning.calendars import whole_timing

MAX_SCANNED: Final = 50
"""Schedules per scan; each costs a few index lookups."""
MAX_PRUNES: Final = 5
MAX_ROWS: Final = 100
"""Approximate run, attempt and skip rows pruned per command: a few milliseconds on each voter."""
PRUNE_EVERY_RUNS: Final = 10
"""New runs before a schedule is pruned again. Pruning singly would cost more than twice as much."""
NEXT_SCAN_S: Final = 0.5
NEXT_PRUNE_S: Final = 0.025


@dataclass(frozen=True, slots=True)
class ScanResult:
    """One step of the retention sweep.

    Attributes:
        found: schedules with rows to prune.
        reached: the last schedule scanned; None at the end of the sweep.
        kept_after_ms: for those that keep their current period, the time after which nothing may be pruned.
    """

    found: tuple[str, ...]
    reached: str | None
    kept_after_ms: Mapping[str, int] = field(default_factory=dict)


@dataclass(slots=True)
class RetentionScan:
    """The sweep cursor and pruning queue of one epoch. Times are served time.

    Attributes:
        sweep_interval_s: delay between sweeps.
        new_runs: new runs of each recently pruned schedule.
        queue: schedules waiting to be pruned, oldest first, each with the time after which nothing may be pruned.
    """

    sweep_interval_s: float
    at_s: float = field(init=False)
    after: str = ""
    prune_at_s: float = 0.0
    new_runs: dict[str, int] = field(default_factory=dict)
    queue: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Delay the first sweep, because a new owner has more urgent work."""
        self.at_s = self.sweep_interval_s / 2

    def due_cursor(self, served_s: float) -> str | None:
        """Return the schedule ID after which the retention sweep continues, or None if no scan is due."""
        return self.after if served_s >= self.at_s else None

    def record_scan(self, scan: ScanResult, served_s: float) -> None:
        """Queue a scan's schedules for pruning, advance or reset the cursor, and schedule the next scan."""
        self.queue.update({each: scan.kept_after_ms.get(each, MAX_TIMESTAMP_MS) for each in scan.found})
        self.at_s = served_s + (self.sweep_interval_s if scan.reached is None else NEXT_SCAN_S)
        self.after = scan.reached or ""

    def on_committed(self, op: Op, result: OpResult, served_s: float) -> None:
        """After a plan, count its new runs toward pruning; after a prune, update the queue and delay the next one."""
        match op:
            case Materialise():
                self._count_new_runs(op.schedule_id, len(result.detail.get("runs", ())))
            case Prune():
                self.prune_at_s = served_s + NEXT_PRUNE_S
                self._on_pruned(op.schedule_id, result)
            case _:
                pass

    def wait_s(self, served_s: float) -> float | None:
        """Return the seconds until the next pruning; None if the queue is empty."""
        return max(self.prune_at_s - served_s, 0.0) if self.queue else None

    def due_prunes(self, served_s: float, before_ms: int, is_quarantined: Callable[[str], bool]) -> tuple[Prune, ...]:
        """Return `Prune` operations for the first few queued schedules, if pruning is due. They stay queued.

        At most `MAX_PRUNES` schedules share a budget of `MAX_ROWS` rows.

        Args:
            before_ms: runs that finished later are kept.
            is_quarantined: whether pruning a schedule is quarantined.
        """
        if served_s < self.prune_at_s:
            return ()
        schedule_ids = tuple(islice((each for each in self.queue if not is_quarantined(each)), MAX_PRUNES))
        return tuple(
            Prune(each, min(before_ms, self.queue[each]), MAX_ROWS // len(schedule_ids)) for each in schedule_ids
        )

    def _count_new_runs(self, schedule_id: str, runs: int) -> None:
        """Count a recently pruned schedule's new runs, and requeue it after `PRUNE_EVERY_RUNS`."""
        if schedule_id in self.new_runs:
            self.new_runs[schedule_id] += runs
            if self.new_runs[schedule_id] >= PRUNE_EVERY_RUNS:
                self.queue.setdefault(schedule_id, MAX_TIMESTAMP_MS)

    def _on_pruned(self, schedule_id: str, result: OpResult) -> None:
        """Dequeue a pruned schedule, or move it to the back if rows remain.

        Its count of new runs restarts if anything was deleted, and is dropped otherwise.
        """
        kept_after_ms = self.queue.pop(schedule_id)
        is_frequent = kept_after_ms == MAX_TIMESTAMP_MS  # the others wait for a scan, which knows their period
        if is_frequent and (result.detail.get("runs") or result.detail.get("skips")):
            self.new_runs[schedule_id] = 0
        else:
            self.new_runs.pop(schedule_id, None)
        if result.detail.get("more"):
            self.queue[schedule_id] = kept_after_ms


def scan_expired(db: sqlite3.Connection, after: str, before_ms: int, now_ms: int, version: int = VERSION) -> ScanResult:
    """Scan the next schedules after a cursor, including deleted ones, for rows past their retention.

    Returns the IDs of those with something to prune, and the next cursor, which is None at the end.
    """
    rows = list(queries.schedules_after(db, after, MAX_SCANNED))
    expired = [row for row in rows if _has_expired(db, row, before_ms, now_ms, version)]
    found, kept_after_ms = [], {}
    for row in expired:
        if (start_ms := _kept_period_start_ms(db, row, now_ms)) is not None:
            if not _has_expired(db, row, min(before_ms, start_ms - 1), now_ms, version):
                continue
            kept_after_ms[row.schedule_id] = start_ms - 1
        found.append(row.schedule_id)
    return ScanResult(tuple(found), rows[-1].schedule_id if len(rows) == MAX_SCANNED else None, kept_after_ms)


def _has_expired(db: sqlite3.Connection, row: Schedule, before_ms: int, now_ms: int, version: int) -> bool:
    expired = expired_history(db, row, before_ms, now_ms, 1, version=version)
    return bool(expired.planned or expired.manual or expired.skips) or is_tombstone_expired(db, row, now_ms)


def _kept_period_start_ms(db: sqlite3.Connection, row: Schedule, now_ms: int) -> int | None:
    """Return the start of a schedule's current month, quarter or year, if its history must outlast `retention`.

    After a move to a later day, only that history shows that the period's work is done. `once` has records of its own.
    """
    if not is_not_idempotent(row.spec):
        return None
    if row.spec.once or row.deleted_ms is not None:
        return None
    root = coverage.root_of(db, row)
    try:
        unit = unit_of(root.spec.trigger)
        if unit is None or unit < Unit.MONTH:
            return None
        zone = whole_timing(root).zone
    except BadExpression:  # the stored zone is not installed any more
        return None
    return period_in(unit, now_ms, zone).span_in(zone).start_ms
