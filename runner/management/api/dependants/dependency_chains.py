"""Resolves dependency chains and the conditions that block them."""

import sqlite3
from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from fencepost.models.schedules import BlockedForm
from fencepost.runner.checkpoint.apply.recovery.freeze import current_freeze
from fencepost.runner.checkpoint.apply.runs.overlap import concurrency_limit
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.states.lateness import makes_next_wait
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import slot_queue
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.forms.blocked import blocked_form, describe_blocker
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.leftover_work import leftovers_of_run
from fencepost.runner.management.forms.occurrence_lists import schedule_name
from fencepost.runner.params import default_target, has_required_params
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.runner.workers.task_fit import TargetProblem

Chain = tuple[Schedule, ...]
"""A schedule followed by its upstream schedules. The last one has the calendar."""


class DependencyChains:
    """Caches dependency chains and their blockers for one snapshot of the checkpoint."""

    def __init__(self, db: sqlite3.Connection, diagnose: DiagnoseTarget, rows: Collection[Schedule] = ()) -> None:
        """Cache `rows`, and read the freeze state and their uncertain runs from the database."""
        self._db, self._diagnose, self._freeze = db, diagnose, current_freeze(db)
        self._rows: dict[tuple[str, str], Schedule | None] = {(row.spec.namespace, row.spec.name): row for row in rows}
        self._blockers: dict[tuple[str, bool], BlockedForm | None] = {}
        self._uncertain = slot_queue.unresolved_runs(db, [row.schedule_id for row in rows])
        self._worker_problems: dict[bytes, TargetProblem | None] = {}

    def chain_of(self, row: Schedule) -> Chain:
        """Return the schedule, then its upstream schedules, nearest first, until one is missing. Lookups are cached."""
        chain = [row]
        while isinstance(row.spec.trigger, After) and len(chain) <= MAX_CHAIN:
            name = (row.spec.namespace, row.spec.trigger.schedule)
            if name not in self._rows:
                self._rows[name] = queries.schedule_named(self._db, *name)
            upstream = self._rows[name]
            if upstream is None:
                break
            chain.append(row := upstream)
        return tuple(chain)

    def first_blocker(self, chain: Chain) -> BlockedForm | None:
        """Return the first condition that blocks a schedule or its upstream schedules, or None."""
        for each in chain:
            blocker = self._own_blocker(each)
            if blocker is not None:
                if each is chain[0]:
                    return blocker
                prefix = f"it runs after {schedule_name(each)}"
                return replace(
                    blocker, why="blocked", says=f"{prefix}: {blocker.says}", summary=f"{prefix}: {blocker.summary}"
                )
        return None

    def blockers_after_pauses(self, chain: Chain) -> list[tuple[int, BlockedForm | None]]:
        """Return the last scheduled time in each of a chain's pauses that ends, and the `first_blocker` after it."""
        found = []
        for end_ms in sorted({each.resume_ms for each in chain if each.resume_ms is not None}):
            chain = tuple(replace(each, enabled=True) if each.resume_ms == end_ms else each for each in chain)
            found.append((past_until_ms(chain[-1], end_ms - 1), self.first_blocker(chain)))
        return found

    def _own_blocker(self, row: Schedule) -> BlockedForm | None:
        """Return why this schedule itself is blocked, or None. The result is cached per schedule.

        Runs with an unconfirmed outcome block it only if they fill its concurrency limit.
        """
        if (key := (row.schedule_id, row.enabled)) not in self._blockers:
            if row.schedule_id not in self._uncertain:
                self._uncertain |= slot_queue.unresolved_runs(self._db, [row.schedule_id])
            uncertain = self._uncertain[row.schedule_id]
            is_full = len(uncertain) >= concurrency_limit(row.spec)
            run = queries.run(self._db, uncertain[0]) if is_full else None
            self._blockers[key] = blocked_form(row, self._freeze, run, self._worker_problem(row.spec))
        return self._blockers[key]

    def _worker_problem(self, spec: ScheduleSpec) -> TargetProblem | None:
        """Return why workers cannot run a schedule's default target, or None.

        Returns None without checking if a parameter has no default. Cached, because the check visits every worker.
        """
        if has_required_params(spec):
            return None
        call = (default_target(spec), spec.pool, spec.namespace)
        key = msgspec.json.encode(call)  # targets are not hashable
        if key not in self._worker_problems:
            self._worker_problems[key] = self._diagnose(*call)
        return self._worker_problems[key]


def describe_slot_holder(db: sqlite3.Connection, row: Schedule) -> str | None:
    """Return a "blocked by a run that ..." note on the overlap slot's holder, or None if the slot is free.

    The note starts with "skipped if" when the overlap policy would skip the next occurrence.
    """
    holder = None if row.slot_run_id is None else queries.run(db, row.slot_run_id)
    if holder is None:
        return None
    policy_applies = holder.backlog is None or holder.state in {RunState.UNKNOWN, RunState.CANCELLING}
    policy_applies = policy_applies and not makes_next_wait(row.spec, holder, queries.attempts(db, holder.run_id))
    blocker = describe_blocker(holder, leftovers_of_run(db, holder, with_evidence=False))
    return f"skipped if {blocker}" if row.spec.overlap == "skip" and policy_applies else str(blocker)
