"""Parses the day-of-month and day-of-week fields and computes the days that they match.

There are 28 kinds of month, by length and first weekday. Matching days are precomputed for each kind, so searching for
`L`, `5#5` or `15W` costs no more than for a number.

`L`, `L-3`, `LW`, `15W`, `5L` and `1#2` follow Quartz's CronTrigger tutorial, except that Sunday is 0, as in cron.
"""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from fencepost.runner.calendar.errors import BadExpression
from fencepost.runner.calendar.fields import DAY, WEEKDAY, expand_item, items, parse_value

SHORTEST: Final = 28
LONGEST: Final = 31
SUNDAY: Final = 0
SATURDAY: Final = 6
LAST_NTH: Final = 5
MONTH_DAYS: Final = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
FEBRUARY: Final = 2
KINDS: Final = tuple((length, first) for length in range(SHORTEST, LONGEST + 1) for first in range(7))

_SPECIAL_DAY: Final = re.compile(
    r"(?:(?P<last>l)(?:-(?P<before>\d{1,3}))?|(?P<day>\d{1,3})(?=w))(?P<near>w)?", re.ASCII
)

# Maps a month's length and first weekday to a day of that month, or to None if it has no such day.
Pick = Callable[[int, int], int | None]


@dataclass(frozen=True, slots=True)
class DateField:
    """A parsed day field.

    Attributes:
        plain: literal day numbers.
        picks: items that depend on the month.
        starred: whether the field starts with `*`.
    """

    plain: frozenset[int]
    picks: tuple[Pick, ...]
    starred: bool


def days_of_month(text: str) -> DateField:
    """Parse a day-of-month field; raises BadExpression if it is invalid."""
    return _parse_field(text, DAY.name, _parse_day_item)


def days_of_week(text: str) -> DateField:
    """Parse a day-of-week field, with Sunday as 0; raises BadExpression if it is invalid."""
    return _parse_field(text, WEEKDAY.name, _parse_weekday_item)


def matching_days(days: DateField, weekdays: DateField) -> tuple[tuple[int, ...], ...]:
    """Return the sorted matching days for each of `KINDS`.

    A day must match both fields if either starts with `*`, and otherwise only one.
    """
    found = []
    for length, first in KINDS:
        by_day = {day for day in days.plain if day <= length} | _resolve_picks(days.picks, length, first)
        by_weekday = {day for day in range(1, length + 1) if weekday_of(day, first) in weekdays.plain}
        by_weekday |= _resolve_picks(weekdays.picks, length, first)
        either = not days.starred and not weekdays.starred
        found.append(tuple(sorted(by_day | by_weekday if either else by_day & by_weekday)))
    return tuple(found)


def kind_index(length: int, first: int) -> int:
    """Return the index in `KINDS` of a month with this length and first weekday."""
    return (length - SHORTEST) * 7 + first


def lengths(month: int) -> Iterable[int]:
    """Return the possible lengths in days of a month (1 to 12)."""
    return (SHORTEST, SHORTEST + 1) if month == FEBRUARY else (MONTH_DAYS[month - 1],)


def weekday_of(day: int, first: int) -> int:
    """Return the weekday of a day (Sunday is 0), given the weekday of the month's first day."""
    return (first + day - 1) % 7


def _parse_field(text: str, name: str, parse_item: Callable[[str], Iterable[int] | Pick]) -> DateField:
    """Parse a cron day-of-month or day-of-week field into fixed values and month-dependent picks."""
    plain: set[int] = set()
    picks: list[Pick] = []
    for item in items(DAY if name == DAY.name else WEEKDAY, text):
        meaning = parse_item(item)
        if callable(meaning):
            picks.append(meaning)
        else:
            plain.update(meaning)
    return DateField(frozenset(plain), tuple(picks), text.startswith("*"))


def _resolve_picks(picks: Iterable[Pick], length: int, first: int) -> set[int]:
    """Return the days that `picks` select in a month of `length` days that starts on weekday `first`."""
    return {day for pick in picks if (day := pick(length, first)) is not None}


def _parse_day_item(item: str) -> Iterable[int] | Pick:
    """Parse a range into days, or `L`, `L-3`, `LW`, `L-3W` or `15W` into a `Pick`; may raise `BadExpression`."""
    special = _SPECIAL_DAY.fullmatch(item.lower())
    if special is None:
        if any(mark in item.lower() for mark in "lw#"):
            fix = f"write {DAY.low} to {DAY.high}{DAY.more}, each as a separate list item"
            raise BadExpression("cron", f"{DAY.name}: {item!r} is invalid; {fix}")
        return expand_item(DAY, item)
    if special["last"]:
        before = int(special["before"] or 0)
        if special["before"] and not 1 <= before < LONGEST:
            fix = f"write L for the last day, L-1 to L-{LONGEST - 1} for one before it"
            raise BadExpression("cron", f"{DAY.name}: {item!r} is out of range; {fix}")

        def named(length: int) -> int:
            """Return the day that lies `before` days before the last of a month of `length` days."""
            return length - before
    else:
        day = parse_value(DAY, special["day"])

        def named(length: int) -> int:
            """Return `day`, or 0 if a month of `length` days does not have it."""
            return day if day <= length else 0

    return _nearest_weekday(named) if special["near"] else lambda length, _first: max(0, named(length)) or None


def _nearest_weekday(named: Callable[[int], int]) -> Pick:
    """Return a function that finds the Monday to Friday closest to the `named` day, within the same month."""

    def pick(length: int, first: int) -> int | None:
        """Return the Monday to Friday nearest the named day within its month, or None if there is no such day."""
        day = named(length)
        if day < 1:
            return None
        weekday = weekday_of(day, first)
        if weekday == SATURDAY:
            return day - 1 if day > 1 else day + 2
        if weekday == SUNDAY:
            return day + 1 if day < length else day - 2
        return day

    return pick


def _parse_weekday_item(item: str) -> Iterable[int] | Pick:
    """Parse a range into weekdays (Sunday is 0), or `5L` or `1#2` into a `Pick`; may raise `BadExpression`."""
    text = item.lower()
    named, hash_mark, nth_text = text.partition("#")
    if hash_mark:
        weekday = parse_value(WEEKDAY, named) % 7
        if nth_text not in {"1", "2", "3", "4", "5"}:
            fix = f"write {named}#1 to {named}#{LAST_NTH}, or {named}L for the last"
            raise BadExpression("cron", f"{WEEKDAY.name}: {item!r} is invalid; {fix}")
        return _nth_weekday(weekday, int(nth_text))
    if text.endswith("l") and text != "l":
        return _last_weekday(parse_value(WEEKDAY, item[:-1]) % 7)
    if "l" in text or (text.endswith("w") and text[:-1].isdigit()):
        fix = "write 5L for the last Friday; L and W alone belong to the day of month"
        raise BadExpression("cron", f"{WEEKDAY.name}: {item!r} is invalid; {fix}")
    return (day % 7 for day in expand_item(WEEKDAY, item))


def _nth_weekday(weekday: int, nth: int) -> Pick:
    """Return a function that finds a month's `nth` `weekday` (Sunday is 0), or None if it has too few."""

    def pick(length: int, first: int) -> int | None:
        """Return the day of the month of the `nth` `weekday`, or None if the month has too few."""
        day = (weekday - first) % 7 + 1 + 7 * (nth - 1)
        return day if day <= length else None

    return pick


def _last_weekday(weekday: int) -> Pick:
    """Return a function that finds a month's last day that falls on `weekday` (Sunday is 0)."""

    def pick(length: int, first: int) -> int | None:
        """Return the last day of the month that falls on `weekday`, such as the last Friday for `5L`."""
        return length - (weekday_of(length, first) - weekday) % 7

    return pick
