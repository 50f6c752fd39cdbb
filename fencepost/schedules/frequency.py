"""Says how often a schedule runs, so that its author can compare that with what they meant."""

from datetime import date
from itertools import chain
from typing import Final

from fencepost.duration import format_duration
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.months import selected_months
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, ScheduleSpec, TriggerSpec

_DAYS_PER_WEEK: Final = 7
_MONTHS_PER_YEAR: Final = 12


def describe_frequency(spec: ScheduleSpec, today: date) -> str:
    """Return text such as "5 times a week" for a schedule that has a calendar of its own."""
    text = _describe_trigger(spec.trigger, today)
    if spec.shift:
        text += ", on business days"
    elif spec.exclude:
        text += ", unless excluded"
    if spec.max_runs is not None:
        text += f", at most {_times(spec.max_runs)} in all"
    return text


def _describe_trigger(trigger: TriggerSpec, today: date) -> str:
    match trigger:
        case Cron():
            return _describe_cron(trigger.expression, today)
        case Every():
            return f"every {format_duration(trigger.interval_s * 1000)}"
        case At():
            return _times(len(trigger.instants_ms))
        case _:
            assert isinstance(trigger, AnyOf), "the other triggers have no calendar"
            return " and ".join(_describe_trigger(part, today) for part in trigger.triggers)


def _describe_cron(cron: str, today: date) -> str:
    """Use the shortest period that has the same number of runs throughout twelve months."""
    expression = parse(cron)
    per_day = len(expression.minutes_of_day) * len(expression.seconds)
    months = selected_months(cron, today, _MONTHS_PER_YEAR)
    dates = list(chain.from_iterable(month.ordinals for month in months))
    if dates and len(months) == _MONTHS_PER_YEAR:
        weekdays = {each % _DAYS_PER_WEEK for each in dates}
        year = range(months[0].first.toordinal(), months[-1].following.toordinal())
        if len(dates) == sum(_count_weekday(weekday, year) for weekday in weekdays):
            is_daily = len(weekdays) == _DAYS_PER_WEEK
            return f"{_times(per_day)} a day" if is_daily else f"{_times(per_day * len(weekdays))} a week"
        if len({len(month.ordinals) for month in months}) == 1:
            return f"{_times(per_day * len(months[0].ordinals))} a month"
    return f"{_times(per_day * len(dates))} a year" if dates else "not every year"


def _count_weekday(weekday: int, ordinals: range) -> int:
    days_until_first = (weekday - ordinals.start) % _DAYS_PER_WEEK
    return len(ordinals[days_until_first::_DAYS_PER_WEEK])


def _times(count: int) -> str:
    return {1: "once", 2: "twice"}.get(count, f"{count:,} times")
