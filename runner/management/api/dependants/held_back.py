"""Warns of the dependants that a backfill holds back, because a predecessor or a pruned run may have done their work."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.models.common import ActionForm
from fencepost.models.runs import DependantForm
from fencepost.runner.checkpoint.apply.rerun.backfill import occurrence_run_id
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.rerun.rerun_dependants import (
    follow_success,
    is_pruned_by_next_sweep,
    pruned_dependants,
)
from fencepost.runner.management.api.request_kinds import ReadContext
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


def backfill_warnings(
    context: ReadContext, schedule: Schedule, chosen_ms: Sequence[int], doubted_ms: Sequence[int]
) -> Sliced[list[str]]:
    """Return the warnings of a backfill.

    Args:
        chosen_ms: the occurrences that it runs. Each is assumed to succeed.
        doubted_ms: those that it omits as `earlier_definition`.
    """
    counts = Counter[DependantForm]()
    pruned_ms = defaultdict[str, list[int]](list)
    for start in range(0, max(len(chosen_ms), len(doubted_ms)), _SLICE):
        db = yield
        commit, end = context.commit(db), start + _SLICE
        for at_ms in doubted_ms[start:end]:
            if predecessors.may_have_run(db, schedule, at_ms):
                counts[DependantForm(schedule.spec.qualified_name, starts=False, is_newer=True)] += 1
        for at_ms in chosen_ms[start:end]:
            run_id = occurrence_run_id(commit.head, schedule, at_ms)
            success = Upstream(run_id=run_id, at_ms=at_ms, succeeded=True, is_backfilled=True)
            counts.update(each for each in follow_success(commit, schedule.spec.full_name, success) if not each.starts)
            for name in pruned_dependants(commit, schedule.spec.full_name, success):
                pruned_ms[name].append(at_ms)
    warnings = [each.warning(count) for each, count in counts.items()]
    return warnings + [_describe_pruned(name, times_ms) for name, times_ms in pruned_ms.items()]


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
