"""Matches cron expressions against wall time, as if every day had 24 hours.

A wall time is a local date and time without a zone, in seconds since 1970-01-01T00:00.
"""

from bisect import bisect_left
from calendar import isleap
from collections.abc import Iterator
from datetime import MAXYEAR, date
from typing import Final

from fencepost.runner.calendar.cron.dates import FEBRUARY, MONTH_DAYS, month_kind_index
from fencepost.runner.calendar.cron.expression import Expression

DAY_S: Final = 86_400
EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()
EPOCH_WEEKDAY: Final = 4  # a Thursday, counted from Sunday
LAST_DAY: Final = date(9998, 12, 31).toordinal() - EPOCH_ORDINAL
# 29 February on one weekday can be 40 years away: 2100 is not a leap year, which extends the usual 28.
SEARCH_DAYS: Final = 48 * 366


def next_matching_day(expression: Expression, from_day: int) -> int | None:
    """Return the first matching date within `SEARCH_DAYS` from `from_day`, both in days since 1970-01-01.

    The search advances by months, so it takes at most a few hundred steps.
    """
    last_day = min(from_day + SEARCH_DAYS, LAST_DAY)
    if from_day > last_day:
        return None
    for year, month in _matching_months(expression, date.fromordinal(from_day + EPOCH_ORDINAL)):
        before = date(year, month, 1).toordinal() - EPOCH_ORDINAL - 1
        if before >= last_day:
            break
        days = expression.days[month_kind_index(_days_in_month(year, month), (before + 1 + EPOCH_WEEKDAY) % 7)]
        index = bisect_left(days, from_day - before)
        if index < len(days):
            found = before + days[index]
            return found if found <= last_day else None
    return None


def wall_times(expression: Expression, from_s: int, to_s: int) -> Iterator[int]:
    """Yield the matching wall times in `[from_s, to_s)`, ascending."""
    day = next_matching_day(expression, from_s // DAY_S)
    while day is not None and day * DAY_S < to_s:
        midnight_s = day * DAY_S
        first = bisect_left(expression.minutes_of_day, (from_s - midnight_s) // 60)
        for minute in expression.minutes_of_day[first:]:
            for second in expression.seconds:
                wall_s = midnight_s + minute * 60 + second
                if wall_s >= to_s:
                    return
                if wall_s >= from_s:
                    yield wall_s
        day = next_matching_day(expression, day + 1)


def count_wall_times(expression: Expression, from_s: int, to_s: int) -> tuple[int, int, int] | None:
    """Return the count, first and last of the matching wall times in `[from_s, to_s)`; None if there are none.

    The cost is linear in the number of days, not of matches.
    """
    count, first_s, last_s = 0, 0, 0
    day = next_matching_day(expression, from_s // DAY_S)
    while day is not None and day * DAY_S < to_s:
        midnight_s = day * DAY_S
        low, high = (
            _fire_times_before(expression, from_s - midnight_s),
            _fire_times_before(expression, to_s - midnight_s),
        )
        if low < high:
            first_s = first_s if count else midnight_s + _second_at_rank(expression, low)
            last_s = midnight_s + _second_at_rank(expression, high - 1)
            count += high - low
        day = next_matching_day(expression, day + 1)
    return (count, first_s, last_s) if count else None


def _fire_times_before(expression: Expression, second_of_day: int) -> int:
    """Count a matching day's fire times before a second, which is clamped to the day."""
    minute, second = divmod(min(max(second_of_day, 0), DAY_S), 60)
    index = bisect_left(expression.minutes_of_day, minute)
    within = index < len(expression.minutes_of_day) and expression.minutes_of_day[index] == minute
    return index * len(expression.seconds) + (bisect_left(expression.seconds, second) if within else 0)


def _second_at_rank(expression: Expression, rank: int) -> int:
    """Return the second of the day of a matching day's fire time number `rank`, counted from 0."""
    index, second = divmod(rank, len(expression.seconds))
    return expression.minutes_of_day[index] * 60 + expression.seconds[second]


def _matching_months(expression: Expression, since: date) -> Iterator[tuple[int, int]]:
    """Yield each matching (year, month), starting with the month of `since`."""
    yield from ((since.year, month) for month in expression.months if month >= since.month)
    for year in range(since.year + 1, MAXYEAR):
        yield from ((year, month) for month in expression.months)


def _days_in_month(year: int, month: int) -> int:
    return 28 if month == FEBRUARY and not isleap(year) else MONTH_DAYS[month - 1]
