"""Finds a move to another namespace that repeats a period. The records of `once` stay in the old namespace."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from typing import Final

from fencepost.models.once import Once
from fencepost.models.periods import period_label
from fencepost.runner.calendar import BadExpression, next_run
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.checkpoint.apply.once.holders import holding_of
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import period_dates
from fencepost.runner.management.deployment.checks.once.once_chains import Calendar, calendar_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.target_fields import work_of

_COMING_PERIODS: Final = 2
"""A person can name the current period and the next, so no later one is held."""


def check_moved_periods(context: Context) -> Iterator[Finding]:
    """Find each new schedule that would run in a period held by a pruned one with its work, in another namespace."""
    leaving = defaultdict[bytes, dict[tuple[str, Once], str]](dict)
    for row in context.plan.removed:
        if row.spec.once:
            leaving[work_of(default_target(row.spec))][row.spec.namespace, row.spec.once] = row.spec.qualified_name
    if not leaving:
        return
    for spec in context.plan.created(context.op.schedules):
        if spec.is_rule or spec.shadow:
            continue
        for (namespace, once), other in leaving[work_of(default_target(spec))].items():
            if namespace != spec.namespace and (facts := _find_held_period(context, spec, namespace, once)):
                yield Finding(Code.MOVED_INTO_HELD_PERIOD, spec.qualified_name, {"other": other, **facts})
                break


def _find_held_period(context: Context, spec: ScheduleSpec, namespace: str, once: Once) -> dict[str, str]:
    """Return the last coming period that only the old namespace holds, and the fix; nothing if there is none."""
    if (calendar := calendar_after_apply(context, spec)) is None:
        return {}
    facts, has_free_period = {}, False
    for day, end_ms in _coming_periods(calendar, once):
        is_held_here = spec.once and holding_of(context.commit, spec.namespace, spec.once, day).holders
        if is_held_here or not holding_of(context.commit, namespace, once, day).holders:
            has_free_period = has_free_period or not is_held_here
            continue
        end = format_timestamp(end_ms)
        # That `start` would also leave out the free period before the held one.
        fix = f"move it after {end}" if has_free_period else f'add start = "{end}" to {calendar.root.qualified_name}'
        facts = {"period": period_label(once.per, period_dates(once.per, day).first), "fix": fix}
    return facts


def _coming_periods(calendar: Calendar, once: Once) -> Iterator[tuple[date, int]]:
    """Yield the local date of the next occurrence in each of the coming periods, and when that period is over."""
    timing, after_ms = calendar.timing, calendar.after_ms
    with suppress(BadExpression):  # another check refuses that
        for _ in range(_COMING_PERIODS):
            if (found := next_run(timing, after_ms)) is None:
                return
            day = day_of(timing, found.at_ms)
            following = period_dates(once.per, day).last + timedelta(days=1)
            end_ms = int(datetime.combine(following, time(), timing.zone).timestamp()) * 1_000
            yield day, end_ms
            after_ms = end_ms - 1
