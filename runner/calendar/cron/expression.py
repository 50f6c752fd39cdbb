"""Parses cron expressions: five fields as in Debian's crontab(5), or six with leading seconds.

tests/runner/calendar/vectors.json records where other implementations differ.
"""

import re
import unicodedata
from collections.abc import Hashable
from dataclasses import dataclass
from difflib import get_close_matches
from functools import lru_cache
from typing import Final

from fencepost.manual import cite
from fencepost.runner.calendar.cron.dates import (
    matching_days,
    month_kind_index,
    month_lengths,
    parse_days_of_month,
    parse_days_of_week,
)
from fencepost.runner.calendar.cron.dialects import Translation, translate
from fencepost.runner.calendar.cron.fields import FIELDS, HOUR, MINUTE, MONTH, SECOND, expand_field
from fencepost.runner.calendar.errors import BadExpression

MAX_CHARS: Final = 1_000
ALIASES: Final = frozendict(
    {
        "@hourly": "0 * * * *",
        "@daily": "0 0 * * *",
        "@midnight": "0 0 * * *",
        "@weekly": "0 0 * * 0",
        "@monthly": "0 0 1 * *",
        "@yearly": "0 0 1 1 *",
        "@annually": "0 0 1 1 *",
    }
)
_ZONE_SUFFIX: Final = re.compile(r"(.*\S)\s+(UTC|GMT|[A-Za-z]+/[A-Za-z][\w/+-]*)")


@dataclass(frozen=True, slots=True)
class Expression:
    """A parsed cron expression. All tuples are sorted.

    Attributes:
        seconds: matching seconds of a minute; only 0 for a five-field expression.
        minutes_of_day: matching minutes since local midnight.
        months: matching months, 1 to 12.
        days: matching days for each kind of month (`dates.month_kind_index`).
        wildcard: the minute or hour field starts with `*`, so the job runs whenever local time matches, regardless of
            DST policy.
    """

    seconds: tuple[int, ...]
    minutes_of_day: tuple[int, ...]
    months: tuple[int, ...]
    days: tuple[tuple[int, ...], ...]
    wildcard: bool


@lru_cache(maxsize=4096)
def parse(text: str) -> Expression:
    """Parse five or six cron fields, or a macro such as `@daily`.

    Raises:
        BadExpression: a field is invalid, or no date can ever match.
    """
    if len(text) > MAX_CHARS:
        raise BadExpression("cron", f"cron has {len(text)} characters; the maximum is {MAX_CHARS}")
    if invalid := next((char for char in text if char != "\t" and not " " <= char <= "~"), None):
        name = f"U+{ord(invalid):04X} {unicodedata.name(invalid, '(unprintable)')}"
        raise BadExpression("cron", f"cron {text!r} contains {name}; use plain ASCII on one line")
    try:
        return _parse_fields(text)
    except BadExpression as error:
        if translations := translate(text):
            raise BadExpression("cron", f"cron {text!r} {_dialect_advice(translations)}") from error
        if zoned := _ZONE_SUFFIX.fullmatch(text.strip()):
            fix = f'write cron = "{zoned[1]}", timezone = "{zoned[2]}"'
            raise BadExpression("cron", f"cron {text!r} ends with a time zone; {fix}") from error
        raise


def _dialect_advice(translations: list[Translation]) -> str:
    """Return the error text that suggests replacement settings for another scheduler's cron syntax.

    It names each dialect if the translations disagree, and gives the cause if none is valid.
    """
    suggestions: dict[Hashable, tuple[str, str]] = {}
    problem = f"the supported syntax is in {cite('docs/reference/cron-and-time-zones.md')}"
    for each in (each for each in translations if each.settings):
        try:
            meaning = _parse_fields(each.settings["cron"]) if "cron" in each.settings else None
        except BadExpression as error:
            problem = str(error)
            continue
        settings = ", ".join(f'{key} = "{value}"' for key, value in each.settings.items())
        suggestions.setdefault(meaning, (each.dialect, settings))
    match list(suggestions.values()):
        case []:
            return f"looks like {translations[0].dialect} syntax, but cannot be translated; {problem}"
        case [(dialect, settings)]:
            return f"looks like {dialect} syntax; write {settings}"
        case several:
            choices = "; ".join(f"for {dialect}, write {settings}" for dialect, settings in several)
            return f"is ambiguous, because schedulers number weekdays differently; {choices}"


def _parse_fields(text: str) -> Expression:
    """Parse a cron expression; raise `BadExpression` if it is invalid or can never match."""
    second, minute, hour, day, month, weekday = split_fields(text)
    seconds, minutes, hours = expand_field(SECOND, second), expand_field(MINUTE, minute), expand_field(HOUR, hour)
    of_month = parse_days_of_month(day)
    months, of_week = expand_field(MONTH, month), parse_days_of_week(weekday)
    days = matching_days(of_month, of_week)
    if not any(
        days[month_kind_index(length, first)] for each in months for length in month_lengths(each) for first in range(7)
    ):
        condition = f"is {day!r}" if weekday == "*" else f"is both day of month {day!r} and day of week {weekday!r}"
        raise BadExpression(
            "cron", f"cron {text!r} never matches: no day of its months {condition}; change the day or month"
        )
    return Expression(
        seconds=tuple(sorted(seconds)),
        minutes_of_day=tuple(hour * 60 + minute for hour in sorted(hours) for minute in sorted(minutes)),
        months=tuple(sorted(months)),
        days=days,
        wildcard=minute.startswith("*") or hour.startswith("*"),
    )


def split_fields(text: str) -> list[str]:
    """Split into six fields, expanding a macro and defaulting the seconds to 0, or raise `BadExpression`."""
    parts = text.split()
    if parts and parts[0].startswith("@"):
        parts = _expand_macro(text, parts).split()
    if len(parts) == len(FIELDS):
        return ["0", *parts]
    if len(parts) != len(FIELDS) + 1:
        names = ", ".join(field.name for field in FIELDS)
        fix = f"write five ({names}), or six with the second in front"
        raise BadExpression("cron", f"cron {text!r} has {len(parts)} fields; {fix}")
    return parts


def _expand_macro(text: str, parts: list[str]) -> str:
    """Return the cron fields for a macro such as `@daily`; raise BadExpression with a hint if unsupported."""
    name = parts[0].lower()
    if name in ALIASES and len(parts) == 1:
        return ALIASES[name]
    if name == "@every":
        fix = "use the key every instead of cron"
    elif name in ALIASES:
        fix = f"write {name} alone, or five fields"
    else:
        # Correct only typos: @biweekly does not mean @weekly.
        near = get_close_matches(name, [each for each in ALIASES if abs(len(each) - len(name)) <= 1], n=1, cutoff=0.8)
        fix = f"did you mean {near[0]}?" if near else f"write one of {', '.join(ALIASES)}"
    raise BadExpression("cron", f"cron {text!r}: {parts[0]!r} is not a supported macro; {fix}")


def matches_either_day_field(text: str) -> bool:
    """Return whether a valid expression restricts both day fields, so that a day needs to match only one of them."""
    *_, day, _, weekday = split_fields(text)
    if "*" in {day, weekday}:  # the usual case needs no parsing
        return False
    return not (parse_days_of_month(day).starred or parse_days_of_week(weekday).starred)
