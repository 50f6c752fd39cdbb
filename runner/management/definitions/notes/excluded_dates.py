"""The note on dates that an exclusion skips, for a schedule that has so few that each one matters."""

from collections.abc import Generator, Iterable
from datetime import date
from typing import Final

from msgspec import UNSET

from fencepost.manual import cite
from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.cron.months import selected_months
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.management.definitions.notes.coming_year import (
    MONTHS,
    ComingYear,
    local_date,
    split_triggers,
    walk_coming_year,
)
from fencepost.runner.management.definitions.notes.month_days import format_months, is_monthly
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.required import is_required_by_default
from fencepost.runner.management.definitions.shift import check_shiftable
from fencepost.runner.schedule_spec import Cron, Every, ScheduleSpec

_MAX_DATES: Final = 5 * MONTHS
"""Sixty dates a year, which includes a weekly schedule."""
_MIN_INTERVAL_S: Final = 6 * DAY_S


def find_excluded_dates(spec: ScheduleSpec, timing: Timing, from_ms: int) -> Generator[None, object, list[str]]:
    """Return the note, if any. It names dates for a payment or required work, and months for other monthly work."""
    if timing.exclusions == NO_EXCLUSIONS or spec.shift:
        return []
    triggers = [each.trigger for each in split_triggers(timing)]
    is_required = is_required_by_default(spec, lambda _: None) if spec.required is UNSET else spec.required
    if spec.idempotent is False or is_required:
        if any(_is_frequent(each, local_date(from_ms, timing)) for each in triggers):
            return []  # this spares most schedules the walk
        return _describe_dates(spec, (yield from walk_coming_year(timing, from_ms)))
    if any(isinstance(each, Cron) and is_monthly(each.expression) for each in triggers):
        return _describe_months(spec, (yield from walk_coming_year(timing, from_ms)))
    return []


def _is_frequent(trigger: object, today: date) -> bool:
    if isinstance(trigger, Cron):
        return sum(len(month.ordinals) for month in selected_months(trigger.expression, today, MONTHS)) > _MAX_DATES
    return isinstance(trigger, Every) and trigger.interval_s < _MIN_INTERVAL_S


def _describe_dates(spec: ScheduleSpec, year: ComingYear) -> list[str]:
    count = len(year.with_run | year.excluded)
    # Exclusions that remove most dates select the others, as for Friday the 13th.
    if not 0 < len(year.excluded) <= count / 2 or count > _MAX_DATES:
        return []
    return [f"it has no run on {', '.join(map(str, sorted(year.excluded)))}, {_advise(spec)}"]


def _describe_months(spec: ScheduleSpec, year: ComingYear) -> list[str]:
    omitted = _first_days(year.excluded) - _first_days(year.with_run)
    if not 0 < len(omitted) <= MONTHS // 2:  # as for dates
        return []
    return [f"it has no run in {format_months(sorted(omitted))}, {_advise(spec)}"]


def _advise(spec: ScheduleSpec) -> str:
    cause = "because an excluded occurrence is skipped"
    try:
        check_shiftable(spec, spec.trigger)
    except InvalidDefinition as refusal:
        obstacle = f"{refusal.keys[0]}: {refusal}"
        return f"{cause}; shift could move it to a business day, but would be refused ({obstacle})"
    return f"{cause}; to move it to a business day, set shift (see {cite('docs/jobs/business-days.md')})"


def _first_days(days: Iterable[date]) -> set[date]:
    """Return the first day of each month that has any of these."""
    return {day.replace(day=1) for day in days}
