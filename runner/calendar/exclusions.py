"""Excluded dates, date ranges, weekly windows and named calendars.

All are matched against the schedule's wall time (see `wall`). A window includes its start and excludes its end.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import date
from difflib import get_close_matches
from functools import lru_cache
from typing import Final

from fencepost.runner.calendar.cron.fields import WEEKDAY, expand_field
from fencepost.runner.calendar.cron.wall import DAY_S, EPOCH_ORDINAL, EPOCH_WEEKDAY
from fencepost.runner.calendar.errors import BadExpression, abbreviate

MAX_ENTRIES: Final = 1_000
MAX_DATES: Final = 10_000
WEEK_S: Final = 7 * DAY_S
MAX_CHARS: Final = 100
YEARS: Final = range(1970, 9996)

_RANGE: Final = re.compile(r"(\d{4}-\d\d-\d\d)(?:\.\.(\d{4}-\d\d-\d\d))?", re.ASCII)
_WINDOW: Final = re.compile(r"([A-Za-z0-7,-]+)(?: +(\d\d):(\d\d)-(\d\d):(\d\d))?", re.ASCII)
_NAMED: Final = re.compile(r"calendar:(\S+)")
_EXAMPLES: Final = "write 2026-12-25, 2026-12-24..2027-01-01, sat,sun, mon-fri 22:00-06:00 or calendar:NAME"


@dataclass(frozen=True, slots=True)
class DateRange:
    """An inclusive range of dates, in days since 1970-01-01."""

    first: int
    last: int


@dataclass(frozen=True, slots=True)
class WeeklyWindow:
    """The same hours on some days of each week.

    Attributes:
        weekdays: the days on which it begins, Sunday = 0, ascending.
        from_minute: minutes since midnight, 0 to 1439.
        to_minute: 1 to 1440, exclusive; not after `from_minute` if it ends on the next day.
    """

    weekdays: tuple[int, ...]
    from_minute: int
    to_minute: int


@dataclass(frozen=True, slots=True)
class CalendarRef:
    """A reference to a named calendar."""

    name: str


Entry = DateRange | WeeklyWindow | CalendarRef


@dataclass(frozen=True, slots=True)
class Exclusions:
    """Exclusions compiled into sorted, disjoint, half-open intervals.

    Attributes:
        dates: intervals of wall time.
        week: intervals in seconds since Sunday 00:00.
    """

    dates: tuple[tuple[int, int], ...] = ()
    week: tuple[tuple[int, int], ...] = ()

    def covering(self, wall_s: int) -> tuple[int, int] | None:
        """Return the half-open excluded interval containing `wall_s`, or None. Times are local seconds since 1970."""
        found = _find_interval(self.dates, wall_s)
        if found is None and self.week:
            sunday_s = wall_s - (wall_s + EPOCH_WEEKDAY * DAY_S) % WEEK_S
            interval = _find_interval(self.week, wall_s - sunday_s)
            found = None if interval is None else (sunday_s + interval[0], sunday_s + interval[1])
        return found

    def next_excluded_s(self, wall_s: int) -> int | None:
        """Return the start of the next excluded interval, if any. The given wall time must not be excluded."""
        begins = [from_s for from_s, _ in self.dates[bisect_right(self.dates, wall_s, key=_interval_start) :][:1]]
        if self.week:
            sunday_s = wall_s - (wall_s + EPOCH_WEEKDAY * DAY_S) % WEEK_S
            index = bisect_right(self.week, wall_s - sunday_s, key=_interval_start)
            later_s = self.week[index][0] if index < len(self.week) else WEEK_S + self.week[0][0]
            begins.append(sunday_s + later_s)
        return min(begins, default=None)


NO_EXCLUSIONS: Final = Exclusions()


def differences(excluding: Exclusions, allowing: Exclusions, from_s: int, until_s: int) -> Iterator[tuple[int, int]]:
    """Yield the half-open intervals between two wall times that the first exclusions cover, and the second do not."""
    while from_s < until_s:
        if allowed_after := allowing.covering(from_s):
            from_s = allowed_after[1]
        elif covered := excluding.covering(from_s):
            to_s = min(covered[1], allowing.next_excluded_s(from_s) or until_s, until_s)
            yield from_s, to_s
            from_s = to_s
        else:
            from_s = excluding.next_excluded_s(from_s) or until_s


def parse_dates(text: str) -> DateRange | None:
    """Parse a date or a range of dates. Returns None for any other form, and raises BadExpression if it is invalid."""
    if (match := _RANGE.fullmatch(text)) is None:
        return None
    first, last = _parse_date(text, match[1]), _parse_date(text, match[2] or match[1])
    if last < first:
        raise _exclusion_error(text, "ends before it starts; check the years and the order of the dates")
    return DateRange(first, last)


@lru_cache(maxsize=1024)
def parse_exclusion(text: str) -> Entry:
    """Parse one item of `exclude`: a calendar name, dates or a weekly window. Raises BadExpression if invalid."""
    if len(text) > MAX_CHARS:
        raise _exclusion_error(text, f"has {len(text)} characters; {_EXAMPLES}")
    if match := _NAMED.fullmatch(text):
        return CalendarRef(match[1])
    if dates := parse_dates(text):
        return dates
    if match := _WINDOW.fullmatch(text):
        weekdays = tuple(sorted({day % 7 for day in _parse_weekdays(text, match[1])}))
        if match[2] is None:
            return WeeklyWindow(weekdays, 0, DAY_S // 60)
        from_minute, to_minute = _parse_minute(text, match[2], match[3]), _parse_minute(text, match[4], match[5])
        if from_minute == to_minute or from_minute == DAY_S // 60:
            raise _exclusion_error(
                text, "is an empty window; write the days alone for whole days, or a different end time"
            )
        return WeeklyWindow(weekdays, from_minute, to_minute or DAY_S // 60)
    if (joined := re.sub(r" *([,-]) *", r"\1", text)) != text and _WINDOW.fullmatch(joined):
        raise _exclusion_error(text, f"has a space that is not allowed; write {joined}")
    raise _exclusion_error(text, f"is not an exclusion; {_EXAMPLES}")


def compile_exclusions(entries: Iterable[Entry], calendars: Mapping[str, Iterable[DateRange]]) -> Exclusions:
    """Compile parsed entries, resolving calendar references in `calendars`.

    Raises:
        BadExpression: a calendar is undefined, a limit is exceeded, or the whole week is excluded.
    """
    dates: list[tuple[int, int]] = []
    week: list[tuple[int, int]] = []
    for count, each in enumerate(entries, start=1):
        if count > MAX_ENTRIES:
            raise BadExpression("exclude", f"exclude has more than {MAX_ENTRIES} entries; put dates into a calendar")
        match each:
            case DateRange():
                dates.append(_date_interval(each))
            case WeeklyWindow():
                week += _weekly_intervals(each)
            case CalendarRef(name=name):
                dates += [_date_interval(days) for days in _lookup_calendar(name, calendars)]
        if len(dates) > MAX_DATES:
            raise BadExpression("exclude", f"exclude has more than {MAX_DATES} dates and ranges; merge adjacent dates")
    joined = _merge_intervals(week)
    if joined == ((0, WEEK_S),):
        raise BadExpression("exclude", "exclude covers the whole week, so nothing would run; remove an entry")
    return Exclusions(_merge_intervals(dates), joined)


@lru_cache(maxsize=1024)
def parse_exclusions(
    texts: tuple[str, ...], calendars: tuple[tuple[str, tuple[DateRange, ...]], ...] = ()
) -> Exclusions:
    """Parse and compile exclusions, with caching; raises BadExpression if they are invalid."""
    return compile_exclusions((parse_exclusion(text) for text in texts), dict(calendars)) if texts else NO_EXCLUSIONS


def _interval_start(interval: tuple[int, int]) -> int:
    """Return the start of a (start, end) pair, as a key for binary search."""
    return interval[0]


def _find_interval(intervals: tuple[tuple[int, int], ...], at_s: int) -> tuple[int, int] | None:
    """Return the one of the sorted, half-open intervals that contains `at_s`, or None."""
    index = bisect_right(intervals, at_s, key=_interval_start) - 1
    return intervals[index] if index >= 0 and at_s < intervals[index][1] else None


def _merge_intervals(intervals: list[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
    """Return the intervals sorted, with overlapping and adjacent ones merged."""
    found: list[tuple[int, int]] = []
    for from_s, to_s in sorted(intervals):
        if found and from_s <= found[-1][1]:
            found[-1] = (found[-1][0], max(found[-1][1], to_s))
        else:
            found.append((from_s, to_s))
    return tuple(found)


def _date_interval(days: DateRange) -> tuple[int, int]:
    """Convert an inclusive range of dates to a half-open interval of local-time seconds."""
    return days.first * DAY_S, (days.last + 1) * DAY_S


def _weekly_intervals(window: WeeklyWindow) -> list[tuple[int, int]]:
    """Return a window as (start, end) seconds from Sunday 00:00, split where it crosses from Saturday into Sunday."""
    crosses = window.to_minute <= window.from_minute
    length_s = (window.to_minute - window.from_minute) * 60 + (DAY_S if crosses else 0)
    found: list[tuple[int, int]] = []
    for weekday in window.weekdays:
        from_s = weekday * DAY_S + window.from_minute * 60
        to_s = from_s + length_s
        found.append((from_s, min(to_s, WEEK_S)))
        if to_s > WEEK_S:
            found.append((0, to_s - WEEK_S))
    return found


def _lookup_calendar(name: str, calendars: Mapping[str, Iterable[DateRange]]) -> Iterable[DateRange]:
    """Return the named calendar's dates, or raise `BadExpression` with a suggested fix."""
    if name in calendars:
        return calendars[name]
    near = get_close_matches(name, sorted(calendars), n=1)
    fix = f"did you mean {near[0]}?" if near else "define it, or remove the entry"
    raise BadExpression("exclude", f"exclude: there is no calendar {abbreviate(name)}; {fix}")


def _parse_date(text: str, written: str) -> int:
    """Parse the ISO date `written` into days since 1970; errors quote the whole exclusion, `text`."""
    try:
        found = date.fromisoformat(written)
    except ValueError:
        raise _exclusion_error(
            text, f"has an invalid date: {written}; write year, month and day, such as 2026-12-25"
        ) from None
    if found.year not in YEARS:
        raise _exclusion_error(text, f"is outside the years {YEARS[0]} to {YEARS[-1]}")
    return found.toordinal() - EPOCH_ORDINAL


def _parse_weekdays(text: str, written: str) -> frozenset[int]:
    """Parse `written`, the weekday part of the exclusion `text`; raise BadExpression if it is invalid."""
    try:
        return expand_field(WEEKDAY, written)
    except BadExpression as error:
        problem = str(error) if any(letter.isalpha() for letter in written) else _EXAMPLES
        raise _exclusion_error(text, f"is not an exclusion; {problem}") from error


def _parse_minute(text: str, hour: str, minute: str) -> int:
    """Return minutes since midnight, up to 24:00; errors quote the whole exclusion, `text`."""
    found = int(hour) * 60 + int(minute)
    if int(minute) >= 60 or found > DAY_S // 60:  # noqa: PLR2004 - minutes of an hour
        raise _exclusion_error(text, f"has an invalid time of day: {hour}:{minute}; write 00:00 to 24:00")
    return found


def _exclusion_error(text: str, problem: str) -> BadExpression:
    """Return, without raising it, an `exclude` error that quotes the entry."""
    return BadExpression("exclude", f"exclude {abbreviate(text)} {problem}")
