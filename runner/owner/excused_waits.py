"""Keeps a wait for other work from using up the default catch-up window of required work.

Each minute, the owner examines the runs that would expire within the hour, and gives that minute back to those whose
wait `_is_excused`. Time in which no owner looks, as in an outage or on a suspended host, always counts.

It also takes the longer window from a waiting run whose schedule has since gained a dependant that is not idempotent.
"""

import sqlite3
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.records import AttemptState, Run, RunState, Schedule
from fencepost.runner.checkpoint.states import lateness
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import grouped
from fencepost.runner.checkpoint.tables.runs.open_attempts import all_attempts
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists
from fencepost.runner.checkpoint.tables.schema import JOB_RUN, NOT_DELIVERY, RUNS_AFTER
from fencepost.runner.planning.late_starts import following_due_ms, for_planning
from fencepost.runner.ports import CheckpointCache
from fencepost.runner.schedule_spec import DEFAULT_WINDOW_MS, FullName
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import Target

INTERVAL_MS: Final = 60_000
SLICE_RUNS: Final = 200

# Latest first, so that a sweep does not meet a run again under its new deadline.
_EXPIRING: Final = f"""
    SELECT closing_ms, run_id, {NOT_DELIVERY} AND NOT {JOB_RUN} FROM runs INDEXED BY runs_closing
    WHERE state = 'Pending' AND closing_ms IS NOT NULL AND closing_ms > ? AND (closing_ms, run_id) < (?, ?)
    ORDER BY closing_ms DESC, run_id DESC LIMIT {SLICE_RUNS}"""  # noqa: S608 -- constants of this package
_UPSTREAMS: Final = (
    f"SELECT DISTINCT namespace, {RUNS_AFTER} FROM schedules INDEXED BY schedules_after"  # noqa: S608 -- constants
    f" WHERE {RUNS_AFTER} IS NOT NULL AND {{}} ORDER BY 1, 2 LIMIT :limit"
)
_NEXT_UPSTREAMS: Final = tuple(
    map(_UPSTREAMS.format, (f"namespace = :namespace AND {RUNS_AFTER} > :name", "namespace > :namespace"))
)
"""SQLite does not seek by a row value that has an expression."""
_LONG_WAITS: Final = """
    SELECT run_id FROM schedules CROSS JOIN runs INDEXED BY runs_of_schedule USING (schedule_id)
    WHERE schedules.namespace = ? AND name = ? AND state = 'Pending' AND closing_ms > ? AND backlog IS NULL"""


def shortened_deadlines_ms(
    db: sqlite3.Connection, memory: CheckpointCache, upstreams: Iterable[FullName], now_ms: int
) -> dict[str, int]:
    """Return, by run ID, the end of the hour for the runs that may no longer wait until their next occurrence."""
    found, later_ms = {}, now_ms + DEFAULT_WINDOW_MS + 1
    for (run_id,) in [row for name in upstreams for row in db.execute(_LONG_WAITS, (*name, later_ms))]:
        run = memory.run(db, run_id)
        assert run is not None, "it was listed a moment ago"
        (schedule,) = memory.schedules(db, (run.schedule_id,))
        if for_planning(db, schedule) is not schedule:
            found[run_id] = max(_due_ms(run) + DEFAULT_WINDOW_MS + 1, now_ms + INTERVAL_MS)
    return found


def _due_ms(run: Run) -> int:
    return run.triggered_ms or run.scheduled_for_ms or run.created_ms


class Waits:
    """Judges the waits of Pending runs at one moment."""

    def __init__(
        self, db: sqlite3.Connection, memory: CheckpointCache, connected: Collection[Contact], now_ms: int
    ) -> None:
        self._db, self._memory, self._now_ms = db, memory, now_ms
        self._fleet = Fleet(connected, queries.drained_workers(db))
        self._pools, self._throttles = memory.pools(db), Throttles.as_stored(db)
        attempts = all_attempts(memory.open_attempts(db))
        active = [each for each in attempts if each.state is not AttemptState.CANCELLING]
        self._busy_pools = {each.authority for each in active}
        busy_names = {each.worker for each in active}
        self._busy_workers = [each for each in connected if each.worker in busy_names]

    def extended_deadlines_ms(self, run_ids: Sequence[str], waited_ms: int) -> dict[str, int]:
        """Return, by run ID, the start deadlines to which a wait is given back.

        It bypasses the row cache, which a sweep of a large backlog would fill and trim again and again.
        """
        runs = {run.run_id: run for run in queries.runs_by_id(self._db, run_ids)}
        rows = schedule_lists.by_id(self._db, [run.schedule_id for run in runs.values()])
        schedules = {row.schedule_id: row for row in rows}
        return {
            run.run_id: at_ms
            for run in map(runs.__getitem__, run_ids)
            if (at_ms := self._extended_deadline_ms(run, schedules[run.schedule_id], waited_ms))
        }

    def _extended_deadline_ms(self, run: Run, schedule: Schedule, waited_ms: int) -> int | None:
        if not schedule.spec.excuses_waits or schedule.is_held:
            return None
        if (target := queries.verified_target(self._db, run.schedule_id, run.digest)) is None:
            return None
        late_ms = _due_ms(run) + lateness.allowed_ms(schedule.spec, target)
        if late_ms <= run.start_deadline_ms or not self._is_excused(run, schedule, target):
            return None
        deadline_ms = min(
            run.start_deadline_ms + waited_ms,
            self._now_ms + DEFAULT_WINDOW_MS + 1,  # it may have been created since the last sweep
            late_ms,
            self._next_due_ms(run, schedule) or late_ms,
        )
        return deadline_ms if deadline_ms > run.start_deadline_ms else None

    def _is_excused(self, run: Run, schedule: Schedule, target: Target) -> bool:
        """Return whether a run waits only for something that ends without a person."""
        problem = self._fleet.diagnose(target, run.pool, run.namespace)
        if run.not_before_ms > self._now_ms or (problem is not None and problem.waits):
            return False
        holder_id = None if run.concurrent else schedule.slot_run_id
        first = run if holder_id is None or holder_id == run.run_id else self._memory.run(self._db, holder_id) or run
        if first.state is not RunState.PENDING:
            return first.state is RunState.ACTIVE
        return first.not_before_ms <= self._now_ms and self._is_behind_active_runs(first)

    def _is_behind_active_runs(self, run: Run) -> bool:
        """Return whether Active runs have slots that a ready run needs, or it waits for a rate.

        Unknown runs may keep their slots for ever.
        """
        pool = self._pools.get(run.pool)
        if pool is None or pool.held >= pool.limit:
            return pool is not None and pool.limit > 0 and run.pool in self._busy_pools
        work = (run.pool, run.namespace, run.group_name)
        if run.group_name and (room := self._throttles.exhausted(*work)) and room.limit == "group_full":
            holder = grouped.first_holder(self._db, (run.pool, run.namespace, run.group_name))
            return holder is not None and holder.is_active
        if self._throttles.holds_back(run.run_id, *work):
            return True
        return any(
            each.serves_scope(run.pool, run.namespace) and each.supports(run.kind, run.needs)
            for each in self._busy_workers
        )

    def _next_due_ms(self, run: Run, schedule: Schedule) -> int | None:
        """Return when the occurrence after a run's is due, or None if there is none."""
        due_ms = _due_ms(run)
        try:
            return following_due_ms(coverage.root_of(self._db, schedule), run.scheduled_for_ms or due_ms, due_ms)
        except BadExpression:
            return run.start_deadline_ms  # reported through its fire time


@dataclass(slots=True, eq=False)
class WaitSweep:
    """Paces the examination of waiting runs: one slice per turn, and one sweep per `INTERVAL_MS`."""

    _began_ms: int | None = None
    _waited_ms: int = 0
    _before: tuple[int, str] | None = None
    _upstream: FullName | None = None

    def _begins_at(self, now_ms: int) -> bool:
        return self._before is None and now_ms >= (self._began_ms or now_ms) + INTERVAL_MS

    def next_upstreams(self, db: sqlite3.Connection, now_ms: int) -> list[FullName]:
        """Return the next schedules that have dependants. Call it before `next_slice`, whose sweeps start its own."""
        if self._upstream is None and not self._begins_at(now_ms):
            return []
        namespace, name = self._upstream or ("", "")
        found: list[FullName] = []
        for query in _NEXT_UPSTREAMS:
            found += db.execute(query, {"namespace": namespace, "name": name, "limit": SLICE_RUNS - len(found)})
        self._upstream = found[-1] if len(found) == SLICE_RUNS else None
        return found

    def next_slice(self, db: sqlite3.Connection, now_ms: int) -> tuple[list[str], int]:
        """Return the IDs of the runs to examine now, and the time since the previous sweep."""
        if self._before is None:
            self._began_ms = self._began_ms or now_ms
            if not self._begins_at(now_ms):
                return [], 0
            self._began_ms, self._waited_ms = now_ms, min(now_ms - self._began_ms, 2 * INTERVAL_MS)
            self._before = (now_ms + DEFAULT_WINDOW_MS + 1, "")
        rows = db.execute(_EXPIRING, (now_ms, *self._before)).fetchall()
        self._before = rows[-1][:2] if len(rows) == SLICE_RUNS else None
        return [run_id for _, run_id, has_window in rows if has_window], self._waited_ms
