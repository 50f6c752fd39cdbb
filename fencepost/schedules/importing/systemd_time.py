"""Calendar expressions and lengths of time as systemd reads them.

Source: systemd.time(7), and `systemd-analyze calendar`, against which the tests hold this.
"""

import re
from dataclasses import dataclass
from itertools import product
from typing import Final

from fencepost.models.requests import TriggerBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.fields import DAY, WEEKDAY, values
from fencepost.runner.ids import instant_text
from fencepost.schedules.importing.job import NoEqual

_NAMED: Final = {
    "minutely": "*-*-* *:*:00",
    "hourly": "*-*-* *:00:00",
    "daily": "*-*-* 00:00:00",
    "weekly": "Mon *-*-* 00:00:00",
    "monthly": "*-*-01 00:00:00",
    "quarterly": "*-01,04,07,10-01 00:00:00",
    "semiannually": "*-01,07-01 00:00:00",
    "biannually": "*-01,07-01 00:00:00",
    "bi-annually": "*-01,07-01 00:00:00",
    "yearly": "*-01-01 00:00:00",
    "annually": "*-01-01 00:00:00",
}
_DATE: Final = re.compile(r"(?:(?P<year>[^-~]+)-)?(?P<month>[^-~]+)(?P<from_end>[-~])(?P<day>[^-~]+)")
_ITEM: Final = re.compile(r"([0-9]+)(?:\.\.([0-9]+))?(?:/([0-9]+))?")
_DAYS_OF_WEEK: Final = re.compile(
    r"(mon|tue|wed|thu|fri|sat|sun)[a-z]*(?:(?:\.\.|-)(mon|tue|wed|thu|fri|sat|sun)[a-z]*)?"
)
_WEEKS: Final = {1: range(1, 8), 2: range(8, 15), 3: range(15, 22), 4: range(22, 29), 5: range(29, 32)}
_LAST_WEEK: Final = frozenset(range(1, 8))
_CENTURY: Final = 100

_LENGTH: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?)\s*([a-zA-Zµμ]*)\s*")
_S_PER: Final = {
    **dict.fromkeys(("us", "usec", "µs", "μs"), 1e-6),
    **dict.fromkeys(("ms", "msec"), 1e-3),
    **dict.fromkeys(("", "s", "sec", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hr", "hour", "hours"), 3_600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
    **dict.fromkeys(("w", "week", "weeks"), 604_800.0),
    **dict.fromkeys(("M", "month", "months"), 2_629_800.0),
    **dict.fromkeys(("y", "year", "years"), 31_557_600.0),
}


@dataclass(frozen=True, slots=True)
class Calendar:
    """One calendar expression.

    Attributes:
        timezone: the one that it names, or None.
        exclude: weekdays on which the trigger does not count, as `exclude` has them; empty for none.
    """

    trigger: TriggerBody
    timezone: str | None
    exclude: str = ""


def seconds(text: str) -> float:
    """Return a length of time such as `1h 30min`; a number alone is seconds.

    Raises:
        NoEqual: it is none, or has no end.
    """
    parts = _LENGTH.findall(text)
    if not parts or _LENGTH.sub("", text) or any(unit not in _S_PER for _, unit in parts):
        raise NoEqual(f"{text!r} is no length of time")
    return sum(float(number) * _S_PER[unit] for number, unit in parts)


def calendar(text: str) -> Calendar:
    """Return what an expression such as `Mon..Fri *-*-* 08..18:00/15 Europe/Berlin` means.

    Raises:
        NoEqual: it is none, or has no equal.
    """
    if text.startswith("@") and text[1:].isdigit():
        return Calendar(TriggerBody(at=instant_text(int(text[1:]) * 1000)), None)
    words = text.split()
    if words and words[0].lower() in _NAMED:
        words[:1] = _NAMED[words[0].lower()].split()
    weekdays = _weekdays(words.pop(0)) if words and _is_weekdays(words[0]) else ""
    timezone = words.pop() if words and words[-1][0].isalpha() else None
    clock = words.pop() if words and ":" in words[-1] else "0:0"
    date = _DATE.fullmatch(words.pop() if words else "*-*-*")
    parts = clock.split(":")
    if words or date is None or len(parts) not in {2, 3}:
        raise NoEqual(f"{text!r} is no calendar expression")
    hour, minute, second = (_items(part) for part in (*parts, "0")[:3])
    year, month = date["year"] or "*", _items(date["month"])
    if year != "*":
        return Calendar(_instants(text, weekdays, date, (hour, minute, second)), timezone)
    day, weekday, exclude = _day(date["day"], weekdays, from_end=date["from_end"] == "~")
    cron = " ".join([*([] if second == "0" else [second]), minute, hour, day, month, weekday])
    return Calendar(TriggerBody(cron=cron), timezone, exclude)


def _is_weekdays(word: str) -> bool:
    return all(_DAYS_OF_WEEK.fullmatch(item) for item in word.lower().split(","))


def _weekdays(word: str) -> str:
    """Return days of the week as a cron field has them."""
    found = (_DAYS_OF_WEEK.fullmatch(item) for item in word.lower().split(","))
    return ",".join(f"{each[1]}-{each[2]}" if each[2] else each[1] for each in found if each)


def _items(text: str) -> str:
    """Return a part of an expression as a cron field has it."""
    if text == "*":
        return text
    found = [_ITEM.fullmatch(item) for item in text.split(",")]
    if None in found:
        raise NoEqual(f"{text!r} cannot be said in whole numbers")
    return ",".join(
        str(int(each[1])) + (f"-{int(each[2])}" if each[2] else "") + (f"/{int(each[3])}" if each[3] else "")
        for each in found
        if each
    )


def _day(text: str, weekdays: str, *, from_end: bool) -> tuple[str, str, str]:
    """Return day of month, day of week, and the weekdays to exclude: a day has to match both, and cron's fields are an or."""
    days = _items(text)
    before_end = _before_end(text) if from_end else frozenset[int]()
    if from_end:
        days = ",".join("L" if each == 1 else f"L-{each - 1}" for each in sorted(before_end))
    if not weekdays or days == "*":
        return days, weekdays or "*", ""
    try:
        wanted = {each % 7 for each in values(WEEKDAY, weekdays)}
        numbers = frozenset[int]() if from_end else values(DAY, days)
    except BadExpression as fault:
        raise NoEqual(str(fault)) from fault
    if before_end == _LAST_WEEK:
        return "*", ",".join(f"{WEEKDAY.words[each]}L" for each in sorted(wanted)), ""
    weeks = [n for n, week in _WEEKS.items() if numbers.issuperset(week)]
    if numbers and numbers == {each for n in weeks for each in _WEEKS[n]}:
        return "*", ",".join(f"{WEEKDAY.words[each]}#{n}" for n in weeks for each in sorted(wanted)), ""
    return days, "*", ",".join(WEEKDAY.words[each] for each in range(7) if each not in wanted)


def _before_end(text: str) -> frozenset[int]:
    """Return which days are meant, 1 being the last one of the month; `7/1` is the 7th to last and each one after it."""
    found = set[int]()
    for each in _ITEM.finditer(text):
        first, last, step = int(each[1]), int(each[2] or each[1]), int(each[3] or 1)
        found.update(range(first, last + 1, step) if each[2] or not each[3] else range(first, 0, -step))
    return frozenset(found)


def _instants(text: str, weekdays: str, date: re.Match[str], clock: tuple[str, str, str]) -> TriggerBody:
    """Return the instants of an expression that names its year; each part has to be a number or a list of them."""
    parts = [part.split(",") for part in (date["year"], _items(date["month"]), _items(date["day"]), *clock)]
    if weekdays or date["from_end"] == "~" or not all(item.isdigit() for part in parts for item in part):
        raise NoEqual(f"{text!r} names a year; a schedule can name whole instants (at), or run in every year")
    return TriggerBody(at=tuple(_reading(*map(int, each)) for each in product(*parts)))


def _reading(year: int, month: int, day: int, hour: int, minute: int, second: int) -> str:
    full = year if year >= _CENTURY else year + (2000 if year < 70 else 1900)  # noqa: PLR2004 - as POSIX has it
    return f"{full:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}"
