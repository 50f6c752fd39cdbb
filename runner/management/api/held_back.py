"""Warns of the dependants that an apply or a backfill holds back, because a predecessor may have done their work.

These are warnings and not cautions: the safeguard repeats nothing, so `--strict` has no reason to refuse it.
"""

import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from fencepost.models.runs import DependantForm
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.new_runs.backfill import occurrence_run_id
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.tables import predecessors
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.rerun_dependants import follow_success
from fencepost.runner.management.api.request_kinds import Read, after_yield
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec, changed_keys

_SLICE: Final = 10
"""Occurrences that are followed down their chain between yields to the event loop."""


def apply_warnings(commit: Commit, op: Apply, plan: Deployment, spec: ScheduleSpec) -> list[str]:
    """Return a warning if storing a definition gives it a predecessor."""
    if not isinstance(spec.trigger, After) or spec.shadow or not commit.has(Feature.RECORDED_DEPENDANTS):
        return []
    live = plan.live_row(spec)
    if live is not None and not changed_keys(live.spec, spec):
        return []
    stored = plan.rows.get(spec.full_name)
    is_replacement = spec.full_name in plan.replaced
    until_ms = predecessors.until_ms_after(
        commit.tables,
        spec,
        stored,
        commit.now_ms,
        commit.version,
        is_replacement=is_replacement,
        same_namespace=op.bounded,
    )
    known_ms = None if stored is None else stored.predecessor_until_ms
    return [] if until_ms in {None, known_ms, predecessors.SHARED} else [_describe_predecessor(spec)]


def repeated_apply_warnings(row: Schedule) -> list[str]:
    """Return that warning again for a schedule that an earlier try of the same request created or revived."""
    is_held_back = row.predecessor_until_ms is not None and row.predecessor_until_ms == row.defined_ms
    return [_describe_predecessor(row.spec)] if is_held_back and not row.spec.shadow else []


def _describe_predecessor(spec: ScheduleSpec) -> str:
    return (
        f"{spec.qualified_name}: another schedule had its target, so this dependant will not run for times before it was"
        " created or revived, even if its upstream is backfilled or rerun;"
        " if the job's effects show that such work is missing, backfill the dependant with --force"
    )


def may_concern_backfill(commit: Commit, schedule: Schedule, first_ms: int) -> bool:
    """Return whether a backfill from this time on may hold back the schedule or one downstream. Most cannot."""
    if not commit.has(Feature.RECORDED_DEPENDANTS):
        return False
    chain = (schedule, *_downstream_of(commit, schedule.spec.full_name))
    return any(predecessors.may_have_run(commit.tables, each, first_ms) for each in chain)


def _downstream_of(commit: Commit, name: FullName) -> Iterator[Schedule]:
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*name)):
        yield dependant
        yield from _downstream_of(commit, dependant.spec.full_name)


def read_backfill_warnings(
    schedule: Schedule, chosen_ms: Sequence[int], doubted_ms: Sequence[int], finish: Callable[[list[str]], object]
) -> Read:
    """Return the read that passes a backfill's warnings to `finish`.

    Args:
        chosen_ms: the occurrences that it runs. Each is assumed to succeed.
        doubted_ms: those that it omits as `earlier_definition`.
    """
    counts = Counter[DependantForm]()

    def count_slice(db: sqlite3.Connection, start: int, commit: Commit) -> object:
        end = start + _SLICE
        for at_ms in doubted_ms[start:end]:
            if predecessors.may_have_run(db, schedule, at_ms):
                counts[DependantForm(schedule.spec.qualified_name, starts=False, is_newer=True)] += 1
        for at_ms in chosen_ms[start:end]:
            run_id = occurrence_run_id(commit.head, schedule, at_ms)
            success = Upstream(run_id=run_id, at_ms=at_ms, succeeded=True, is_backfilled=True)
            counts.update(each for each in follow_success(commit, schedule.spec.full_name, success) if not each.starts)
        if end < max(len(chosen_ms), len(doubted_ms)):
            return after_yield(Read(partial(count_slice, start=end), needs_commit=True))
        return finish([each.warning(count) for each, count in counts.items()])

    return Read(partial(count_slice, start=0), needs_commit=True)
