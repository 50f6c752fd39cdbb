"""Lists the dates on which a cron expression matches, month by month. The cost does not depend on its frequency."""

from calendar import monthrange
from datetime import date, timedelta
from functools import lru_cache
from typing import NamedTuple

from fencepost.runner.calendar.cron.dates import month_kind_index
from fencepost.runner.calendar.cron.expression import parse, split_fields


class Month(NamedTuple):
    """A month that an expression's month field selects, and the matching dates in it, as from `date.toordinal`."""

    first: date
    following: date
    ordinals: tuple[int, ...]


def selected_months(cron: str, since: date, count: int) -> tuple[Month, ...]:
    """Return the months that an expression selects, among `count` consecutive ones from that of `since`."""
    return _list_months(at_midnight(cron), since.replace(day=1), count)


def at_midnight(cron: str) -> str:
    """Return an expression with the same dates, as a cache key. Thousands may differ only in their time of day."""
    *_, day, month, weekday = split_fields(cron)
    return f"0 0 {day} {month} {weekday}"


@lru_cache(maxsize=256)
def _list_months(cron: str, first: date, count: int) -> tuple[Month, ...]:
    expression = parse(cron)
    months = []
    for _ in range(count):
        _, length = monthrange(first.year, first.month)
        following = first + timedelta(days=length)
        if first.month in expression.months:
            days = expression.days[month_kind_index(length, first.isoweekday() % 7)]
            months.append(Month(first, following, tuple(first.replace(day=day).toordinal() for day in days)))
        first = following
    return tuple(months)
