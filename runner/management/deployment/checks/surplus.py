"""Predicts the occurrences that a retiming will skip, for the apply's warning."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.models.definitions import Caution
from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.retiming import start_after
from fencepost.runner.calendar.served_periods import surplus_times
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables.deployment.surplus import (
    MAX_FORMER_IDS,
    last_manual_run_ms,
    last_possible_run_ms,
)
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding.other_work import OtherWork, find_other_work
from fencepost.runner.management.advice.rerun.manual_params import has_default_params
from fencepost.runner.management.deployment.findings import Code, Finding, Times
from fencepost.runner.management.forms.due_times import scheduled_now_ms
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec, ServedPeriod


class GuardedWork(NamedTuple):
    """The work that is not idempotent, and has a retimed schedule's times.

    Attributes:
        last_runs_ms: the `last_possible_run_ms` of each such schedule, by NAMESPACE/NAME.
        manual_runs_ms: likewise, their `last_manual_run_ms`.
        default_run_ms: the latest of their manual runs that had the default parameters, or -1.
        former_ids: see `ServedPeriod`.
        other_work: those of them that would now do other work than in their last run.
    """

    last_runs_ms: Mapping[str, int]
    manual_runs_ms: Mapping[str, int]
    default_run_ms: int
    former_ids: tuple[str, ...]
    other_work: Mapping[str, OtherWork]


def read_guarded_work(
    commit: Commit, spec: ScheduleSpec, row: Schedule, plan: Deployment, declared: Mapping[FullName, ScheduleSpec]
) -> GuardedWork:
    """Read the history of a definition that continues or replaces `row`, and that of its dependants."""
    # A run that `shift` has brought forward has a scheduled time in the future.
    before_ms = scheduled_now_ms(coverage.root_of(commit.tables, row), commit.now_ms) + 1
    ids = [each for period in row.served_periods if commit.now_ms < period.end_ms for each in period.former_ids]
    if spec.full_name in plan.replaced:
        ids.append(row.schedule_id)
    former_ids = tuple(dict.fromkeys(ids))[-MAX_FORMER_IDS:]
    last_runs_ms = {}
    manual_runs_ms = {}
    default_run_ms = -1
    other_work = {}
    for definition, link in chain_after_apply(commit, spec, row, plan, declared):
        if is_not_idempotent(definition) and not definition.shadow:
            own_ids = former_ids if link is row else ()
            name = definition.qualified_name
            # Once it has times of its own, no unfinished run of its former upstream can start it.
            edited = link if isinstance(definition.trigger, After) else replace(link, spec=definition)
            last_runs_ms[name] = last_possible_run_ms(commit.tables, commit.head, edited, own_ids, before_ms)
            manual_runs_ms[name] = last_manual_run_ms(commit.tables, commit.head, link, own_ids, commit.now_ms + 1)
            if manual_runs_ms[name] >= 0:
                default_run_ms = max(default_run_ms, _last_default_run_ms(commit, link, own_ids))
            has_run = max(last_runs_ms[name], manual_runs_ms[name]) >= 0
            if has_run and (other := find_other_work(commit.tables, link, definition, last_runs_ms[name], own_ids)):
                other_work[name] = other
    return GuardedWork(last_runs_ms, manual_runs_ms, default_run_ms, former_ids, other_work)


def _last_default_run_ms(commit: Commit, schedule: Schedule, former_ids: Sequence[str]) -> int:
    is_default = partial(has_default_params, commit.tables, schedule)
    return last_manual_run_ms(commit.tables, commit.head, schedule, former_ids, commit.now_ms + 1, is_default)


def chain_after_apply(
    commit: Commit, spec: ScheduleSpec, row: Schedule, plan: Deployment, declared: Mapping[FullName, ScheduleSpec]
) -> Iterator[tuple[ScheduleSpec, Schedule]]:
    """Yield the definition and row of a schedule, and of each stored dependant that goes on following it."""
    yield spec, row
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*row.spec.full_name)):
        old_name = dependant.spec.full_name
        definition = declared.get(old_name)
        if definition is None:
            if old_name in plan.pruned_names:
                continue
            name = plan.new_names.get(old_name, dependant.spec.name)
            definition = declared.get((dependant.spec.namespace, name), dependant.spec)
        if definition.trigger in {After(spec.name), After(row.spec.name)}:
            yield from chain_after_apply(commit, definition, dependant, plan, declared)


def finding_of_surplus(
    spec: ScheduleSpec,
    new: Timing,
    periods: Sequence[ServedPeriod],
    last_runs_ms: Mapping[str, int],
    has_own_period: Callable[[int], bool],
) -> Finding | None:
    """Return the finding that names what will be skipped as things stand; None if nothing will.

    Args:
        has_own_period: whether an occurrence repeats no local period. The advised `start` keeps such a one.
    """
    times_ms: list[int] = []
    skipped: dict[str, int] = {}
    for period in periods:
        served = {name: at_ms for name, at_ms in last_runs_ms.items() if at_ms >= period.start_ms}
        if served and (surplus_ms := surplus_times(new, period)):
            times_ms += surplus_ms
            # The end of lost history is no occurrence.
            skipped |= {name: min(at_ms, period.last_ms or at_ms) for name, at_ms in served.items()}
    if not skipped:
        return None
    repeats_ms = [at_ms for at_ms in times_ms if not has_own_period(at_ms)]
    start_ms = start_after(new, max(repeats_ms)) if repeats_ms else min(times_ms)
    times = Times(max(skipped.values()), min(times_ms), start_ms, last_skipped_ms=max(times_ms))
    return finding_of_repeat(spec, times, tuple(skipped))


def finding_of_repeat(spec: ScheduleSpec, times: Times, skipped: tuple[str, ...] = ()) -> Finding:
    """Return the finding for a repeat, which the schedules in `skipped` will skip."""
    upstream = f"{spec.namespace}/{spec.trigger.schedule}" if isinstance(spec.trigger, After) else None
    caution = Caution(Code.REPEATED_PERIOD.value, spec.qualified_name, other=upstream, skipped=skipped or UNSET)
    return Finding.of_caution(caution).with_times(times)


def check_other_work(surplus: Caution, guarded: GuardedWork, *, with_values: bool) -> Iterator[Finding]:
    """Find the schedules that will skip an occurrence although it would do other work than the earlier run."""
    for name in surplus.skipped or ():
        if (other := guarded.other_work.get(name)) is not None:
            first, last = surplus.new_time, surplus.last_skipped or None
            backfill = ActionForm(verb="backfill", schedule=name, first=first, last=last, force=True)
            facts = {"skipped": first or "", "targets": other.describe(with_values=with_values)}
            yield Finding(Code.SURPLUS_OF_OTHER_WORK, name, facts, backfill)
