"""Calendar expressions and time spans, as in systemd.time(7). Pure."""

import re
from dataclasses import dataclass
from itertools import product
from math import prod
from typing import Final

from fencepost.models.definitions import TriggerBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.cron.fields import DAY, WEEKDAY, expand_field
from fencepost.runner.ids import format_timestamp
from fencepost.schedules.importing.job import Untranslatable

_NAMED: Final = {
    "minutely": "*-*-* *:*:00",
    "hourly": "*-*-* *:00:00",
    "daily": "*-*-* 00:00:00",
    "weekly": "Mon *-*-* 00:00:00",
    "monthly": "*-*-01 00:00:00",
    "quarterly": "*-01,04,07,10-01 00:00:00",
    "semiannually": "*-01,07-01 00:00:00",
    "semi-annually": "*-01,07-01 00:00:00",
    "biannually": "*-01,07-01 00:00:00",
    "bi-annually": "*-01,07-01 00:00:00",
    "yearly": "*-01-01 00:00:00",
    "anually": "*-01-01 00:00:00",  # systemd accepts this spelling
    "annually": "*-01-01 00:00:00",
}
_DATE: Final = re.compile(r"(?:(?P<year>[^-~]+)-)?(?P<month>[^-~]+)(?P<from_end>[-~])(?P<day>[^-~]+)")
_ITEM: Final = re.compile(r"([0-9]{1,4})(?:\.\.([0-9]{1,4}))?(?:/0*([1-9][0-9]{0,3}))?")
_WEEKDAY: Final = r"(mon(?:day)?|tue(?:sday)?|wed(?:nesday)?|thu(?:rsday)?|fri(?:day)?|sat(?:urday)?|sun(?:day)?)"
_DAYS_OF_WEEK: Final = re.compile(rf"{_WEEKDAY}(?:(?:\.\.|-){_WEEKDAY})?")
_WEEK: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_MAX_TIMESTAMPS: Final = 1_000
_WEEKS: Final = {1: range(1, 8), 2: range(8, 15), 3: range(15, 22), 4: range(22, 29), 5: range(29, 32)}
_LAST_WEEK: Final = frozenset(range(1, 8))
_CENTURY: Final = 100

_DURATION: Final = re.compile(r"((?<![0-9])[0-9]{1,19}(?:\.[0-9]+)?|\.[0-9]+)\s*([a-zA-Zµμ]*)\s*")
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
    """A translated calendar expression.

    Attributes:
        timezone: the zone in the expression, if any.
        exclude: weekdays to exclude, in the syntax of the `exclude` key.
    """

    trigger: TriggerBody
    timezone: str | None
    exclude: str = ""


def parse_duration_s(text: str) -> float:
    """Parse a time span such as `1h 30min`. Raises `Untranslatable` if it is invalid or infinite."""
    parts = _DURATION.findall(text)
    if not parts or _DURATION.sub("", text) or any(unit not in _S_PER for _, unit in parts):
        raise Untranslatable(f"invalid time span {text!r}")
    return sum(float(number) * _S_PER[unit] for number, unit in parts)


def parse_calendar(text: str) -> Calendar:
    """Translate an OnCalendar= value, such as `Mon..Fri 08:00 UTC`, to a trigger, time zone and excluded weekdays.

    The trigger is a cron expression, or fixed timestamps if the value has a year or is a Unix time.

    Raises:
        Untranslatable: the expression is invalid or has no equivalent.
    """
    if epoch := re.fullmatch(r"@([0-9]{1,10})(?i: UTC)?", text):
        return Calendar(TriggerBody(at=format_timestamp(int(epoch[1]) * 1000)), None)
    words = text.split() or ["?"]
    timezone = words.pop() if len(words) > 1 and words[-1][0].isalpha() else None
    if timezone and timezone.upper() == "UTC":
        timezone = "UTC"
    if words[0].lower() in _NAMED:
        words[:1] = _NAMED[words[0].lower()].split()
    weekdays = _translate_weekdays(words.pop(0)) if _is_weekdays(words[0]) else ""
    clock = words.pop() if words and ":" in words[-1] else "0:0"
    date = _DATE.fullmatch(words.pop() if words else "*-*-*")
    parts = clock.split(":")
    if words or date is None or len(parts) not in {2, 3}:
        raise Untranslatable(f"invalid calendar expression {text!r}")
    hour, minute, second = (_cron_field(part) for part in (*parts, "0")[:3])
    year, month = date["year"] or "*", _cron_field(date["month"])
    if year != "*":
        return Calendar(_timestamp_trigger(text, weekdays, date, (hour, minute, second)), timezone)
    day, weekday, exclude = _day_fields(date["day"], weekdays, from_end=date["from_end"] == "~" and date["day"] != "*")
    cron = " ".join([*([] if second == "0" else [second]), minute, hour, day, month, weekday])
    return Calendar(TriggerBody(cron=cron), timezone, exclude)


def _is_weekdays(word: str) -> bool:
    """Return whether `word` is a comma-separated list of day names or day ranges."""
    return all(_DAYS_OF_WEEK.fullmatch(item) for item in word.lower().removesuffix(",").split(","))


def _translate_weekdays(word: str) -> str:
    """Translate weekdays to a cron field; raise Untranslatable for a range that wraps past Sunday."""
    matches = (_DAYS_OF_WEEK.fullmatch(item) for item in word.lower().removesuffix(",").split(","))
    ranges = [(each[1][:3], (each[2] or each[1])[:3]) for each in matches if each]
    if any(_WEEK.index(first) > _WEEK.index(last) for first, last in ranges):
        raise Untranslatable(f"invalid weekday range {word!r}; systemd's week runs from Mon to Sun")
    return ",".join(first if first == last else f"{first}-{last}" for first, last in ranges)


def _cron_field(text: str) -> str:
    """Translate `*` or a list of numbers, ranges and steps to a cron field; otherwise raise Untranslatable."""
    if text == "*":
        return text
    matches = [_ITEM.fullmatch(item) for item in text.split(",")]
    if None in matches:
        raise Untranslatable(f"unsupported calendar component {text!r}; expected integers, ranges or steps")
    return ",".join(
        str(int(each[1])) + (f"-{int(each[2])}" if each[2] else "") + (f"/{int(each[3])}" if each[3] else "")
        for each in matches
        if each
    )


def _day_fields(text: str, weekdays: str, *, from_end: bool) -> tuple[str, str, str]:
    """Translate systemd days and weekdays to cron's day field, its weekday field and weekdays to exclude.

    systemd requires both to match, but cron either. `from_end` counts the days from the end of the month.
    """
    days = _cron_field(text)
    before_end = _days_from_end(text) if from_end else frozenset[int]()
    if from_end:
        days = ",".join("L" if each == 1 else f"L-{each - 1}" for each in sorted(before_end))
    if not weekdays or days == "*":
        return days, weekdays or "*", ""
    try:
        wanted = {each % 7 for each in expand_field(WEEKDAY, weekdays)}
        numbers = frozenset[int]() if from_end else expand_field(DAY, days)
    except BadExpression as error:
        raise Untranslatable(str(error)) from error
    if before_end == _LAST_WEEK:
        return "*", ",".join(f"{WEEKDAY.value_names[each]}L" for each in sorted(wanted)), ""
    weeks = [n for n, week in _WEEKS.items() if numbers.issuperset(week)]
    if numbers and numbers == {each for n in weeks for each in _WEEKS[n]}:
        return "*", ",".join(f"{WEEKDAY.value_names[each]}#{n}" for n in weeks for each in sorted(wanted)), ""
    return days, "*", ",".join(WEEKDAY.value_names[each] for each in range(7) if each not in wanted)


def _days_from_end(text: str) -> frozenset[int]:
    """Return days counted from the end of the month, 1 being the last. `7/1` is the last seven days."""
    days = set[int]()
    for each in _ITEM.finditer(text):
        first, last, step = int(each[1]), int(each[2] or each[1]), int(each[3] or 1)
        days.update(range(first, last + 1, step) if each[2] or not each[3] else range(first, 0, -step))
    return frozenset(days)


def _timestamp_trigger(text: str, weekdays: str, date: re.Match[str], clock: tuple[str, str, str]) -> TriggerBody:
    """Return an `at` trigger with every local time that a calendar expression with a year matches.

    Raises Untranslatable if it has weekdays or anything but lists of numbers, or exceeds `_MAX_TIMESTAMPS`.
    """
    parts = [
        part.split(",")
        for part in (_cron_field(date["year"]), _cron_field(date["month"]), _cron_field(date["day"]), *clock)
    ]
    if weekdays or date["from_end"] == "~" or not all(item.isdigit() for part in parts for item in part):
        raise Untranslatable(f"{text!r} recurs within specific years; use `cron` with `start` and `end`")
    if prod(map(len, parts)) > _MAX_TIMESTAMPS:
        raise Untranslatable(f"{text!r} has more than {_MAX_TIMESTAMPS} occurrences; use `cron` with `start` and `end`")
    return TriggerBody(at=tuple(_local_timestamp(*map(int, each)) for each in product(*parts)))


def _local_timestamp(year: int, month: int, day: int, hour: int, minute: int, second: int) -> str:
    """Format an ISO 8601 time without an offset; a two-digit year means 1970 to 2069."""
    full = year if year >= _CENTURY else year + (2000 if year < 70 else 1900)  # noqa: PLR2004 - the POSIX pivot year
    return f"{full:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}"
