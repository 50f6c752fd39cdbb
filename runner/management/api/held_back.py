"""Warns of the dependants that a backfill holds back, because a predecessor may have done their work."""

import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from fencepost.models.runs import DependantForm
from fencepost.runner.checkpoint.apply.new_runs.backfill import occurrence_run_id
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.tables import predecessors
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.rerun_dependants import follow_success
from fencepost.runner.management.api.request_kinds import Read, after_yield
from fencepost.runner.schedule_spec import FullName

_SLICE: Final = 10
"""Occurrences that are followed down their chain between yields to the event loop."""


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
