"""Parses the day-of-month and day-of-week fields and computes the days that they match.

There are 28 kinds of month, by length and first weekday. Matching days are precomputed for each kind, so searching for
`L`, `5#5` or `15W` costs no more than for a number.

`L`, `L-3`, `LW`, `15W`, `5L` and `1#2` follow Quartz's CronTrigger tutorial, except that Sunday is 0, as in cron.
"""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from fencepost.runner.calendar.cron.fields import DAY, WEEKDAY, expand_item, parse_value, split_items
from fencepost.runner.calendar.errors import BadExpression

MIN_MONTH_DAYS: Final = 28
MAX_MONTH_DAYS: Final = 31
SUNDAY: Final = 0
SATURDAY: Final = 6
LAST_NTH: Final = 5
MONTH_DAYS: Final = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
FEBRUARY: Final = 2
MONTH_KINDS: Final = tuple(
    (length, first) for length in range(MIN_MONTH_DAYS, MAX_MONTH_DAYS + 1) for first in range(7)
)

_SPECIAL_DAY: Final = re.compile(
    r"(?:(?P<last>l)(?:-(?P<before>\d{1,3}))?|(?P<day>\d{1,3})(?=w))(?P<near>w)?", re.ASCII
)

# Maps a month's length and first weekday to a day of that month, or to None if it has no such day.
DaySelector = Callable[[int, int], int | None]


@dataclass(frozen=True, slots=True)
class DateField:
    """A parsed day field.

    Attributes:
        plain: literal day numbers.
        selectors: items that depend on the month.
        starred: whether the field starts with `*`.
    """

    plain: frozenset[int]
    selectors: tuple[DaySelector, ...]
    starred: bool


def parse_days_of_month(text: str) -> DateField:
    """Parse a day-of-month field; raises BadExpression if it is invalid."""
    return _parse_field(text, DAY.name, _parse_day_item)


def parse_days_of_week(text: str) -> DateField:
    """Parse a day-of-week field, with Sunday as 0; raises BadExpression if it is invalid."""
    return _parse_field(text, WEEKDAY.name, _parse_weekday_item)


@lru_cache(maxsize=256)  # this dominates the cost of parsing, and most expressions share their day fields
def matching_days(days: DateField, weekdays: DateField) -> tuple[tuple[int, ...], ...]:
    """Return the sorted matching days for each of `MONTH_KINDS`, the combinations of length and first weekday.

    A day must match both fields if either starts with `*`, and otherwise only one.
    """
    found = []
    for month_days, first_weekday in MONTH_KINDS:
        by_day = {day for day in days.plain if day <= month_days} | _selected_days(
            days.selectors, month_days, first_weekday
        )
        by_weekday = {day for day in range(1, month_days + 1) if weekday_of(day, first_weekday) in weekdays.plain}
        by_weekday |= _selected_days(weekdays.selectors, month_days, first_weekday)
        either = not days.starred and not weekdays.starred
        found.append(tuple(sorted(by_day | by_weekday if either else by_day & by_weekday)))
    return tuple(found)


def month_kind_index(month_days: int, first_weekday: int) -> int:
    """Return the index in `MONTH_KINDS` of a month with this length and first weekday."""
    return (month_days - MIN_MONTH_DAYS) * 7 + first_weekday


def month_lengths(month: int) -> Iterable[int]:
    """Return the possible lengths in days of a month (1 to 12)."""
    return (MIN_MONTH_DAYS, MIN_MONTH_DAYS + 1) if month == FEBRUARY else (MONTH_DAYS[month - 1],)


def weekday_of(day: int, first_weekday: int) -> int:
    """Return the weekday of a day (Sunday is 0), given the weekday of the month's first day."""
    return (first_weekday + day - 1) % 7


def _parse_field(text: str, name: str, parse_item: Callable[[str], Iterable[int] | DaySelector]) -> DateField:
    """Parse a cron day field into fixed values, and selectors for month-dependent items such as `L` or `1#2`."""
    plain: set[int] = set()
    selectors: list[DaySelector] = []
    for item in split_items(DAY if name == DAY.name else WEEKDAY, text):
        parsed = parse_item(item)
        if callable(parsed):
            selectors.append(parsed)
        else:
            plain.update(parsed)
    return DateField(frozenset(plain), tuple(selectors), text.startswith("*"))


def _selected_days(selectors: Iterable[DaySelector], month_days: int, first_weekday: int) -> set[int]:
    """Return the days that `selectors` select in a month of `month_days` days that starts on weekday `first_weekday`."""
    return {day for select_day in selectors if (day := select_day(month_days, first_weekday)) is not None}


def _parse_day_item(item: str) -> Iterable[int] | DaySelector:
    """Parse a range into days, or `L`, `L-3`, `LW`, `L-3W` or `15W` into a `DaySelector`; may raise `BadExpression`."""
    special = _SPECIAL_DAY.fullmatch(item.lower())
    if special is None:
        if any(mark in item.lower() for mark in "lw#"):
            fix = f"write {DAY.low} to {DAY.high}{DAY.extra_syntax}, each as a separate list item"
            raise BadExpression("cron", f"{DAY.name}: {item!r} is invalid; {fix}")
        return expand_item(DAY, item)
    if special["last"]:
        before = int(special["before"] or 0)
        if special["before"] and not 1 <= before < MAX_MONTH_DAYS:
            fix = f"write L for the last day, L-1 to L-{MAX_MONTH_DAYS - 1} for one before it"
            raise BadExpression("cron", f"{DAY.name}: {item!r} is out of range; {fix}")

        def target_day(month_days: int) -> int:
            """Return the day that lies `before` days before the last of a month of `month_days` days."""
            return month_days - before
    else:
        day = parse_value(DAY, special["day"])

        def target_day(month_days: int) -> int:
            """Return `day`, or 0 if a month of `month_days` days does not have it."""
            return day if day <= month_days else 0

    return (
        _nearest_weekday(target_day)
        if special["near"]
        else lambda month_days, _first: max(0, target_day(month_days)) or None
    )


def _nearest_weekday(target_day: Callable[[int], int]) -> DaySelector:
    """Return a function that finds the Monday to Friday closest to the `target_day` day, within the same month."""

    def select_day(month_days: int, first_weekday: int) -> int | None:
        """Return the Monday to Friday nearest the named day within its month, or None if there is no such day."""
        day = target_day(month_days)
        if day < 1:
            return None
        weekday = weekday_of(day, first_weekday)
        if weekday == SATURDAY:
            return day - 1 if day > 1 else day + 2
        if weekday == SUNDAY:
            return day + 1 if day < month_days else day - 2
        return day

    return select_day


def _parse_weekday_item(item: str) -> Iterable[int] | DaySelector:
    """Parse a range into weekdays (Sunday is 0), or `5L` or `1#2` into a `DaySelector`; may raise `BadExpression`."""
    text = item.lower()
    weekday_text, hash_mark, nth_text = text.partition("#")
    if hash_mark:
        weekday = parse_value(WEEKDAY, weekday_text) % 7
        if nth_text not in {"1", "2", "3", "4", "5"}:
            fix = f"write {weekday_text}#1 to {weekday_text}#{LAST_NTH}, or {weekday_text}L for the last"
            raise BadExpression("cron", f"{WEEKDAY.name}: {item!r} is invalid; {fix}")
        return _nth_weekday(weekday, int(nth_text))
    if text.endswith("l") and text != "l":
        return _last_weekday(parse_value(WEEKDAY, item[:-1]) % 7)
    if "l" in text or (text.endswith("w") and text[:-1].isdigit()):
        fix = "write 5L for the last Friday; L and W alone belong to the day of month"
        raise BadExpression("cron", f"{WEEKDAY.name}: {item!r} is invalid; {fix}")
    return (day % 7 for day in expand_item(WEEKDAY, item))


def _nth_weekday(weekday: int, nth: int) -> DaySelector:
    """Return a function that finds a month's `nth` `weekday` (Sunday is 0), or None if it has too few."""

    def select_day(month_days: int, first_weekday: int) -> int | None:
        """Return the day of the month of the `nth` `weekday`, or None if the month has too few."""
        day = (weekday - first_weekday) % 7 + 1 + 7 * (nth - 1)
        return day if day <= month_days else None

    return select_day


def _last_weekday(weekday: int) -> DaySelector:
    """Return a function that finds a month's last day that falls on `weekday` (Sunday is 0)."""

    def select_day(month_days: int, first_weekday: int) -> int | None:
        """Return the last day of the month that falls on `weekday`, such as the last Friday for `5L`."""
        return month_days - (weekday_of(month_days, first_weekday) - weekday) % 7

    return select_day
