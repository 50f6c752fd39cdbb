"""A brute-force cron oracle that shares only the pinned time zone files with the product.

It parses expressions itself and tests every minute with `zoneinfo`. All offset transitions from 1990 to 2040 fall on
whole minutes, which `offset_transitions` asserts, so seconds are expanded only within matching minutes.
"""

import calendar
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from zoneinfo import ZoneInfo

MINUTE = timedelta(minutes=1)
CORRECTION = timedelta(hours=3)
MONTHS = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
WEEKDAYS = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"]
BOUNDS = {"second": (0, 59), "minute": (0, 59), "hour": (0, 23), "day": (1, 31), "month": (1, 12), "weekday": (0, 7)}


@dataclass(frozen=True)
class OracleOccurrence:
    """An occurrence. `what` is `run`, `gap` (moved past a DST gap) or `skipped` (by `dst_gap = "skip"`)."""

    at: datetime
    what: str


class CronMatcher:
    """Tests individual dates and times against a cron expression."""

    def __init__(self, text: str) -> None:
        parts = text.lower().split()
        self.second, self.minute, self.hour, self.day, self.month, self.weekday = (
            parts if len(parts) == 6 else ["0", *parts]
        )
        self.wildcard = self.minute[0] == "*" or self.hour[0] == "*"
        self.seconds = [s for s in range(60) if number_matches(self.second, "second", s)]
        self.times = times(self.hour, self.minute)
        self.date_matches = lru_cache(maxsize=None)(self._date_matches)

    def minute_matches(self, wall: datetime) -> bool:
        return (wall.hour, wall.minute) in self.times and self.date_matches(wall.date())

    def _date_matches(self, day: date) -> bool:
        """Return whether a date matches. Either day field suffices, unless one of them starts with `*`."""
        if not number_matches(self.month, "month", day.month):
            return False
        by_day = any(_day_item(item, day) for item in self.day.split(","))
        by_weekday = any(_weekday_item(item, day) for item in self.weekday.split(","))
        if self.day[0] == "*" or self.weekday[0] == "*":
            return by_day and by_weekday
        return by_day or by_weekday


@lru_cache(maxsize=1024)
def times(hour_field: str, minute_field: str) -> frozenset[tuple[int, int]]:
    """Return every (hour, minute) that the two fields match."""
    hours = [hour for hour in range(24) if number_matches(hour_field, "hour", hour)]
    minutes = [minute for minute in range(60) if number_matches(minute_field, "minute", minute)]
    return frozenset((hour, minute) for hour in hours for minute in minutes)


@lru_cache(maxsize=65536)
def number_matches(field: str, kind: str, value: int) -> bool:
    """Return whether a comma-separated cron field matches a value. Sunday is both 0 and 7."""
    names = (value, 7) if kind == "weekday" and value == 0 else (value,)
    return any(_item_matches(item, kind, name) for item in field.split(",") for name in names)


def _item_matches(item: str, kind: str, value: int) -> bool:
    """Return whether one number, range or `*`, with an optional step, matches a value."""
    low, high = BOUNDS[kind]
    span, _, step = item.partition("/")
    first, _, last = span.partition("-")
    begin = low if first == "*" else _number(first, kind)
    if last:
        end = 7 if last == "sun" and begin > 0 else _number(last, kind)
    else:
        end = {"*": 6 if kind == "weekday" else high}.get(first, high if step else begin)
    return begin <= value <= end and (value - begin) % int(step or 1) == 0


def _number(text: str, kind: str) -> int:
    """Parse a number, or the name of a month or weekday."""
    words = {"month": MONTHS, "weekday": WEEKDAYS}.get(kind, [])
    return words.index(text) + (kind == "month") if text in words else int(text)


def _day_item(item: str, day: date) -> bool:
    """Return whether one day-of-month item, including the `L` and `W` forms, matches a date."""
    length = calendar.monthrange(day.year, day.month)[1]
    if not item.endswith("w") and not item.startswith("l"):
        return number_matches(item, "day", day.day)
    text = item.removesuffix("w")
    meant = length - int(text[2:] or 0) if text.startswith("l") else int(text)
    if not 1 <= meant <= length:
        return False
    if not item.endswith("w"):
        return day.day == meant
    workdays = [d for d in range(1, length + 1) if date(day.year, day.month, d).isoweekday() <= 5]
    return day.day == min(workdays, key=lambda d: abs(d - meant))


def _weekday_item(item: str, day: date) -> bool:
    """Return whether one day-of-week item, including the `#` and `L` forms, matches a date."""
    weekday = day.isoweekday() % 7
    length = calendar.monthrange(day.year, day.month)[1]
    if "#" in item:
        name, _, nth = item.partition("#")
        return weekday == _number(name, "weekday") % 7 and (day.day + 6) // 7 == int(nth)
    if item.endswith("l"):
        return weekday == _number(item[:-1], "weekday") % 7 and day.day + 7 > length
    return number_matches(item, "weekday", weekday)


def planned(
    text: CronMatcher, where: ZoneInfo, start: datetime, end: datetime, *, gap: str, fold: str
) -> Iterator[OracleOccurrence]:
    """Yield the occurrences in `[start, end)` (whole minutes, UTC), unordered.

    Repeated local times within a day of either bound cannot be classified as first or last.
    """
    passes: dict[datetime, list[datetime]] = {}
    ends_of_gaps: dict[datetime, str] = {}
    reached, before = None, None
    for at, wall, offset in local_minutes(where, start, end):
        if text.minute_matches(wall):
            passes.setdefault(wall, []).append(at)
        if reached is not None and wall - reached > MINUTE and not text.wildcard and offset - before < CORRECTION:
            lost = reached + MINUTE
            while lost < wall and not text.minute_matches(lost):
                lost += MINUTE
            if lost < wall:
                ends_of_gaps[at] = "gap" if gap == "next" else "skipped"
        reached, before = max(wall, reached or wall), offset
    for times in passes.values():
        chosen = times if text.wildcard or fold == "both" else times[:1] if fold == "first" else times[-1:]
        for each in chosen:
            for second in text.seconds:
                at = each + timedelta(seconds=second)
                if ends_of_gaps.pop(at, None) == "gap":
                    yield OracleOccurrence(at, "gap")
                else:
                    yield OracleOccurrence(at, "run")
    for at, what in ends_of_gaps.items():
        yield OracleOccurrence(at, what)


@lru_cache(maxsize=4)
def local_minutes(where: ZoneInfo, start: datetime, end: datetime) -> list[tuple[datetime, datetime, timedelta]]:
    """Return (UTC time, naive local time, offset) for each minute in `[start, end)`."""
    found = []
    for i in range((end - start) // MINUTE):
        at = start + MINUTE * i
        local = at.astimezone(where)
        found.append((at, local.replace(tzinfo=None), local.utcoffset()))
    return found


def offset_transitions(where: ZoneInfo, since: datetime, until: datetime) -> list[datetime]:
    """Return the times at which a zone's offset changes. May miss an offset that lasts under four days."""
    found, at = [], since
    while at < until:
        to = at + timedelta(days=4)
        before = at.astimezone(where).utcoffset()
        if to.astimezone(where).utcoffset() != before:
            low, high = at, to
            while high - low > timedelta(seconds=1):
                middle = low + (high - low) // 2
                middle = middle.replace(microsecond=0)
                if middle.astimezone(where).utcoffset() == before:
                    low = middle
                else:
                    high = middle
            assert high.second == 0, f"{where.key} changes at {high}"
            found.append(high)
        at = to
    return found


def utc(seconds: int) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)
