"""What the row cache holds: rows, and the changes to them that await a flush."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, Endpoint, Event, Head, Pool, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.tables.access import routine_events
from fencepost.runner.checkpoint.tables.runs.run_counts import RunCount
from fencepost.runner.checkpoint.tables.runs.slot_queue import QueueCounts

_PENDING: Final = RunState.PENDING


@dataclass(slots=True)
class CachedRows:
    """Cached rows, including unflushed changes."""

    head: Head | None = None
    schedules: dict[str, Schedule] = field(default_factory=dict)
    queue_counts: dict[str, QueueCounts] = field(default_factory=dict)
    runs: dict[str, Run] = field(default_factory=dict)
    attempts: dict[str, tuple[Attempt, ...]] = field(default_factory=dict)
    pools: dict[str, Pool] = field(default_factory=dict)
    endpoints: dict[tuple[str, str], Endpoint] = field(default_factory=dict)
    retired: dict[tuple[str, str], bool] = field(default_factory=dict)
    rules: dict[str | None, tuple[Schedule, ...]] = field(default_factory=dict)
    dependants: dict[tuple[str, str], tuple[str, ...]] = field(default_factory=dict)
    has_dependencies: dict[str, bool] = field(default_factory=dict)
    job_usage: dict[str, tuple[int, int]] = field(default_factory=dict)

    @property
    def size(self) -> int:
        """The number of cached schedules, runs and retirement lookups."""
        return len(self.schedules) + len(self.runs) + len(self.retired)

    def evict_if_finished(self, run_id: str) -> None:
        """Evict a finished run with its attempts, and its job if it has one. Their changes must have been flushed."""
        run = self.runs.get(run_id)
        if run is None:
            return
        if run.ended_ms is None:
            return  # reopened, and about to be claimed
        del self.runs[run_id]
        del self.attempts[run_id]
        # A schedule's row is needed for its next run. A job has no other run.
        if run.is_job:
            self.evict_schedule(run.schedule_id)

    def evict_schedule(self, schedule_id: str) -> None:
        self.schedules.pop(schedule_id, None)
        self.queue_counts.pop(schedule_id, None)

    def trimmed(self, max_runs: int) -> CachedRows:
        """Return only the rows that commands need soonest: running runs, the oldest Pending ones, and their schedules."""
        # A tuple for each run, as the key of one sort, would start a garbage collection in this step.
        unfinished = [run for run in map(self.runs.__getitem__, sorted(self.runs)) if run.ended_ms is None]
        kept = CachedRows(self.head, pools=self.pools)
        for run in sorted(unfinished, key=lambda run: run.state is _PENDING)[:max_runs]:
            kept.runs[run.run_id], kept.attempts[run.run_id] = run, self.attempts[run.run_id]
            if (schedule := self.schedules.get(run.schedule_id)) is not None:
                kept.schedules[run.schedule_id] = schedule
            if (queue := self.queue_counts.get(run.schedule_id)) is not None:
                kept.queue_counts[run.schedule_id] = queue
        return kept


@dataclass(slots=True)
class Changes:
    """Unflushed changes.

    Attributes:
        runs: the stored version of each changed run; likewise `schedules` and `attempts`.
        occurrences: schedule id and scheduled time of each new run.
        skips: new skip ranges, by schedule ID and first time.
        counts: transitions and skipped occurrences, for metrics.
        ended: finished runs to evict.
    """

    head: Head | None = None
    schedules: dict[str, Schedule] = field(default_factory=dict)
    endpoints: dict[tuple[str, str], None] = field(default_factory=dict)
    new_runs: dict[str, None] = field(default_factory=dict)
    runs: dict[str, Run] = field(default_factory=dict)
    new_attempts: dict[tuple[str, int], None] = field(default_factory=dict)
    attempts: dict[tuple[str, int], Attempt] = field(default_factory=dict)
    occurrences: set[tuple[str, int | None]] = field(default_factory=set)
    skips: dict[tuple[str, int], SkipRange] = field(default_factory=dict)
    events: list[Event] = field(default_factory=list)
    routine_rows: list[routine_events.RoutineRow] = field(default_factory=list)
    tallies: Counter[RunState] = field(default_factory=Counter)
    counts: Counter[RunCount] = field(default_factory=Counter)
    ended: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        """Return whether any change is waiting to be flushed."""
        rows = self.new_runs or self.runs or self.new_attempts or self.attempts or self.schedules or self.endpoints
        return bool(self.head or rows or self.skips or self.events or self.routine_rows or self.ended)
