"""Notes on days of the month that lose a run in some months. They follow from the expression, without a search."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import date, timedelta
from functools import lru_cache
from typing import Final

from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.cron.dates import MAX_MONTH_DAYS, month_kind_index
from fencepost.runner.calendar.cron.expression import parse, split_fields
from fencepost.runner.calendar.cron.fire_times import LAST_S
from fencepost.runner.calendar.cron.months import Month, selected_months
from fencepost.runner.management.definitions.notes.coming_year import local_date, midnight_ms, split_triggers
from fencepost.runner.schedule_spec import Cron, at_times

MAX_MONTHLY_DATES: Final = 2
"""A schedule counts as monthly if it has at most this many dates in a month."""
_MONTHS: Final = 37
"""These contain a February of 28 days, whichever month is the first."""
_LAST_WEEK: Final = timedelta(days=7)


def is_monthly(cron: str) -> bool:
    return max(map(len, parse(cron).days)) <= MAX_MONTHLY_DATES


def describe_lost_runs(cron: str, timing: Timing, from_ms: int) -> Iterator[str]:
    """Yield what a monthly expression does in the months that give it fewer runs than its author counted."""
    *_, day_field, _, weekday_field = split_fields(cron)
    if weekday_field != "*" or not is_monthly(cron):
        return  # whoever asks for a fifth Friday expects it to be rare
    if "/" in day_field:
        return  # a step has a note of its own
    today = local_date(from_ms, timing)
    days = day_field.upper().split(",")
    yield from _describe_moves_out_of_bounds(cron, days, timing)
    if not _depends_on_month(day_field):
        return
    months = [each for each in selected_months(cron, today, _MONTHS) if _is_before_end(each, timing)]
    if merged := [month for month in months if _has_merged_days(days, month)]:
        yield _describe_merged_days(days, merged)
    elif short := [month for month in _short_months(cron, months) if not _has_substitute(cron, timing, month)]:
        yield _describe_short_months(cron, short)


@lru_cache(maxsize=256)
def _depends_on_month(day_field: str) -> bool:
    """Return whether the number of matching days differs between months. For most expressions it does not."""
    return len({len(days) for days in parse(f"0 0 {day_field} * *").days}) > 1


def _dates_of(day_field: str, month_first: date) -> list[date]:
    (month,) = selected_months(f"0 0 {day_field} * *", month_first, 1)
    return [date.fromordinal(each) for each in month.ordinals]


def _has_merged_days(days: Sequence[str], month: Month) -> bool:
    return sum(len(_dates_of(day, month.first)) for day in set(days)) > len(month.ordinals)


def _describe_merged_days(days: Sequence[str], months: Sequence[Month]) -> str:
    if any("W" in day for day in days):
        fix = "to run both, write the days without W, and move them with exclude and shift"
    else:
        fix = 'for one run in each month, remove L, and add a second trigger for February, such as "0 9 L 2 *"'
    return (
        f"runs twice in some months, but once in {_format_first_year(months)}, where its days fall on one date; {fix}"
    )


def _short_months(cron: str, months: Sequence[Month]) -> list[Month]:
    """Return the months that lack one of an expression's days."""
    expression = parse(cron)
    if len(expression.months) == 1:
        return []  # whoever asks for 29 February alone expects it to be rare
    in_long_month = min(len(expression.days[month_kind_index(MAX_MONTH_DAYS, weekday)]) for weekday in range(7))
    return [month for month in months if len(month.ordinals) < in_long_month]


def _has_substitute(cron: str, timing: Timing, month: Month) -> bool:
    """Return whether another trigger has a date in a month's last week."""
    dates = [local_date(at_ms, timing) for at_ms in at_times(timing.trigger) if at_ms < LAST_S * 1000]
    for other in (each.trigger for each in split_triggers(timing)):
        if isinstance(other, Cron) and other.expression != cron:
            for selected in selected_months(other.expression, month.first, 1):
                dates += map(date.fromordinal, selected.ordinals)
    return any(month.following - _LAST_WEEK <= each < month.following for each in dates)


def _describe_short_months(cron: str, months: Sequence[Month]) -> str:
    second, minute, hour, day_field, *_ = split_fields(cron)
    loss = "loses a run" if months[0].ordinals else "has no run"
    last_day = "LW" if "W" in day_field.upper() else "L"
    if {month.first.month for month in months} == {2} and "31" not in day_field:
        # Writing L instead would move the run of every longer month.
        time_of_day = f"{minute} {hour}" if second == "0" else f"{second} {minute} {hour}"
        fix = f'to run on the last day of February, add a second trigger, "{time_of_day} {last_day} 2 *"'
    else:
        fix = f"for a month's last day, write {last_day}"
    return f"{loss} in {_format_first_year(months)}, for lack of that day; {fix}"


def _describe_moves_out_of_bounds(cron: str, days: Sequence[str], timing: Timing) -> Iterator[str]:
    """Find a first or last instalment that W moves to before `start` or after `end`."""
    moving = [day for day in days if day.endswith("W")]
    for key, bound_ms in (("start", timing.start_ms), ("end", timing.end_ms)):
        if bound_ms is None or not moving or bound_ms >= LAST_S * 1000:
            continue
        bound = local_date(bound_ms, timing)
        if bound.month not in parse(cron).months:
            continue
        for day in moving:
            for written, moved in zip(_dates_of(day[:-1], bound), _dates_of(day, bound), strict=True):
                is_dropped = moved < bound <= written if key == "start" else written <= bound < moved
                if is_dropped:
                    yield (
                        f"has no run for {written}, because W moves it to {moved}, beyond {key};"
                        f" move {key}, or write the day without W and move it with exclude and shift"
                    )


def _is_before_end(month: Month, timing: Timing) -> bool:
    return timing.is_within_end(midnight_ms(month.following, timing) - 1_000)


def _format_first_year(months: Sequence[Month]) -> str:
    """List the first of these months, and those that follow it within a year."""
    first = months[0].first
    return format_months(each.first for each in months if each.first < first.replace(year=first.year + 1))


def format_months(days: Iterable[date]) -> str:
    return ", ".join(f"{day:%Y-%m}" for day in days)
