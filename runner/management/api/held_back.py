"""Warns of the dependants that a backfill holds back, because a predecessor or a pruned run may have done their work."""

import sqlite3
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from fencepost.models.common import ActionForm
from fencepost.models.runs import DependantForm
from fencepost.runner.checkpoint.apply.new_runs.backfill import occurrence_run_id
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.tables import predecessors
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.rerun_dependants import (
    follow_success,
    is_pruned_by_next_sweep,
    pruned_dependants,
)
from fencepost.runner.management.api.request_kinds import Read, after_yield
from fencepost.runner.schedule_spec import FullName

_SLICE: Final = 10
"""Occurrences that are followed down their chain between yields to the event loop."""
_MAX_COMMANDS: Final = 3
"""Backfills that are printed for one dependant. A change of times leaves out no more periods than this."""


def may_concern_backfill(commit: Commit, schedule: Schedule, first_ms: int) -> bool:
    """Return whether a backfill from this time on may hold back the schedule or one downstream. Most cannot."""
    downstream = list(_downstream_of(commit, schedule.spec.full_name))
    if any(is_pruned_by_next_sweep(commit, each, first_ms) for each in downstream):
        return True
    return any(predecessors.may_have_run(commit.tables, each, first_ms) for each in (schedule, *downstream))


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
    pruned_ms = defaultdict[str, list[int]](list)

    def count_slice(db: sqlite3.Connection, start: int, commit: Commit) -> object:
        end = start + _SLICE
        for at_ms in doubted_ms[start:end]:
            if predecessors.may_have_run(db, schedule, at_ms):
                counts[DependantForm(schedule.spec.qualified_name, starts=False, is_newer=True)] += 1
        for at_ms in chosen_ms[start:end]:
            run_id = occurrence_run_id(commit.head, schedule, at_ms)
            success = Upstream(run_id=run_id, at_ms=at_ms, succeeded=True, is_backfilled=True)
            counts.update(each for each in follow_success(commit, schedule.spec.full_name, success) if not each.starts)
            for name in pruned_dependants(commit, schedule.spec.full_name, success):
                pruned_ms[name].append(at_ms)
        if end < max(len(chosen_ms), len(doubted_ms)):
            return after_yield(Read(partial(count_slice, start=end), needs_commit=True))
        warnings = [each.warning(count) for each, count in counts.items()]
        return finish(warnings + [_describe_pruned(name, times_ms) for name, times_ms in pruned_ms.items()])

    return Read(partial(count_slice, start=0), needs_commit=True)


def _describe_pruned(name: str, times_ms: Sequence[int]) -> str:
    # A single range would also force the times between these, which the dependant may have run.
    times = map(format_timestamp, times_ms[:_MAX_COMMANDS])
    backfills = (ActionForm(verb="backfill", schedule=name, first=at, last=at, force=True) for at in times)
    purpose = "if it is still missing once its upstream has succeeded"
    advice = "; ".join(each.advise_in_clause(purpose) for each in backfills)
    if len(times_ms) > _MAX_COMMANDS:
        advice += f", and likewise for the others up to {format_timestamp(times_ms[-1])}"
    return (
        f"the dependant {name} may not run for {len(times_ms):,} of the occurrences,"
        f" because its history of that time is past its retention; {advice}"
    )
