"""Finds required dependants whose only way to a record for the current period is an occurrence that an edit removes.

Suppose that a dependant returns after today's upstream run, and the upstream moves to a later hour. That occurrence
would start the dependant or make it outstanding. If a second edit removes it, the state machine records no omitted
period, because the upstream has had its run.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import get_args

from fencepost.models.once import Per
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.omitted_periods import OmittedPeriod, find_omitted, is_whole_period
from fencepost.runner.calendar.retiming import Dated
from fencepost.runner.checkpoint.apply.once.dependants import find_unserved
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import local_date
from fencepost.runner.management.deployment.checks.retiming import Retiming, find_repeat
from fencepost.runner.management.deployment.checks.surplus import chain_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import After


def check_unserved_dependants(context: Context, retiming: Retiming) -> Iterator[Finding]:
    """Check the first schedule of a chain."""
    commit, row, ran = context.commit, retiming.row, retiming.dated_last
    if isinstance(row.spec.trigger, After):
        return
    if row.deleted_ms is not None or not row.enabled or row.reached_max_runs:
        return  # the old calendar would not have run either
    if ran is None or not isinstance(retiming.last, Run) or retiming.last.state is not RunState.SUCCEEDED:
        return  # a success that is still to come starts the dependants
    _, *dependants = chain_after_apply(commit, retiming.spec, row, context.plan, context.declared)
    names = {
        link.schedule_id: spec.qualified_name
        for spec, link in dependants
        if spec.is_required and _has_missed(context, link, ran.at_ms)
    }
    yield from _note_needed_repeat(context, retiming, list(names.values()))
    if coverage_of(row).retimed_ms < ran.at_ms:
        return  # only an earlier edit gives a period a second occurrence
    if not names or (period := _dropped_period(context, retiming, ran)) is None:
        return
    at_ms = period.omission.at_ms
    unserved = (each.schedule_id for each in find_unserved(commit, row, at_ms, period.dates))
    if lost := [names[each] for each in unserved if each in names]:
        facts = {"at": format_timestamp(at_ms), "dependants": ", ".join(lost), "first": lost[0]}
        yield Finding(Code.UNSERVED_DEPENDANTS, retiming.spec.qualified_name, facts)


def _note_needed_repeat(context: Context, retiming: Retiming, stored: Sequence[str]) -> Iterator[Finding]:
    """Complete the advice to leave out a repeat with `start`. That edit would be refused for these dependants."""
    declared = context.all_dependants(retiming.spec)
    added = (each.qualified_name for each in declared if each.is_required and context.plan.live_row(each) is None)
    names = [*stored, *added]
    if names and not retiming.spec.once and (repeat := find_repeat(retiming, context.commit.head)):
        facts = {"at": format_timestamp(repeat.at_ms), "dependants": ", ".join(names), "first": names[0]}
        yield Finding(Code.NEEDED_REPEAT, retiming.spec.qualified_name, facts)


def _has_missed(context: Context, dependant: Schedule, ran_ms: int) -> bool:
    """Return whether a dependant was defined after an upstream run, and is known to have had no run for it."""
    if (dependant.defined_ms or 0) < ran_ms or context.commit.cache.has_run(dependant.schedule_id, ran_ms):
        return False
    return ran_ms < coverage_of(dependant).created_ms or (dependant.pruned_before_ms or 0) < ran_ms


def _dropped_period(context: Context, retiming: Retiming, ran: Dated) -> OmittedPeriod | None:
    """Return the period of a run, if the old calendar has a coming occurrence in it and the new one has none."""
    old, new = retiming.old, retiming.new
    per = next(each for each in get_args(Per) if is_whole_period(each, old, new))
    with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
        now_ms = retiming.scheduled_now_ms(context.commit.head)
        found = next(find_omitted(old, new, per, now_ms, now_ms), None)
        if found is not None and found.from_ms == 0 and found.dates.includes(local_date(ran.at_ms, ran.utc_offset_s)):
            return found
    return None
