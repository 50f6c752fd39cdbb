"""Translates other schedulers' cron syntax, for error messages only: a dialect is never guessed and then run.

| Dialect         | Fields                        | Sunday | Recognized by                  |
| Quartz          | second first, optional year   | 1      | `?` in a day field             |
| Spring          | second first                  | 0      | the same, so both are reported |
| AWS EventBridge | minute first, year last       | 1      | `?` in a day field, `cron(…)`  |
| supercronic     | optional second, year last    | 0      | a year field                   |
| Kubernetes      | standard                      | 0      | `?` in a day field             |
| Jenkins, cronie | standard                      | 0      | `H`, `~`                       |
"""

import re
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from fencepost.duration import MS_PER, BadDuration, format_duration, parse_duration_ms
from fencepost.runner.calendar.cron.fields import (
    DAY,
    FIELDS,
    HOUR,
    MINUTE,
    MONTH,
    SECOND,
    WEEKDAY,
    Field,
    expand_item,
    parse_value,
    unwrap_range,
)
from fencepost.runner.calendar.errors import BadExpression

_QUARTZ_WEEKDAY: Final = replace(WEEKDAY, low=1)
_SUNDAY_IS_ONE: Final = frozenset({"Quartz", "AWS EventBridge"})
_HASH: Final = re.compile(r"H(?:\((?P<first>\d+)-(?P<last>\d+)\))?(?:/(?P<step>[1-9]\d*))?")
_RANDOM: Final = re.compile(r"(?P<first>\d*)~(?P<last>\d*)(?:/(?P<step>[1-9]\d*))?")
_HASH_MAXIMUM: Final = {DAY: 28, WEEKDAY: 6}
_YEARS: Final = re.compile(r"(\d{4})(?:-(\d{4}))?")
_INTERVAL: Final = re.compile(r"@every\s+(.+)|rate\((.+)\)", re.IGNORECASE)
_ZONE_PREFIX: Final = re.compile(r"(?:CRON_)?TZ=([\w/+-]+)\s+(.+)")


@dataclass(frozen=True, slots=True)
class Translation:
    """One interpretation of an expression.

    Attributes:
        settings: the schedule file keys that express it; empty if there is no equivalent.
    """

    dialect: str
    settings: dict[str, str]


def translate(text: str) -> list[Translation]:
    """Translate another scheduler's cron syntax into schedule settings, once for each dialect that it resembles.

    The settings are empty if there is no equivalent. The caller validates the resulting `cron`.
    """
    text = text.strip()
    if interval := _INTERVAL.fullmatch(text):
        with suppress(BadDuration):
            every = format_duration(parse_duration_ms(interval[1] or interval[2]))
            dialect = "robfig/cron" if interval[1] else "AWS EventBridge"
            return [Translation(dialect, {} if every.endswith("ms") else {"every": every})]
    if prefixed := _ZONE_PREFIX.fullmatch(text):
        return [Translation("robfig/cron", {"cron": prefixed[2], "timezone": prefixed[1]})]
    dialects, parts = _detect_dialects(text)
    translations = []
    for dialect in dialects:
        try:
            settings = (
                _translate_hashed(parts, dialect)
                if len(parts) == len(FIELDS)
                else _translate_seven_fields(parts, dialect)
            )
        except BadExpression:
            settings = {}
        translations.append(Translation(dialect, settings))
    return translations


def _detect_dialects(text: str) -> tuple[list[str], list[str]]:
    """Return the possible dialects and the fields: five for Jenkins and cronie, otherwise padded to seven."""
    is_wrapped = text.startswith("cron(") and text.endswith(")")
    parts = (text[len("cron(") : -1] if is_wrapped else text).split()
    items = ",".join(parts).split(",")
    dialects: list[str] = []
    match parts:
        case [_, _, _, _, _] if any(map(_HASH.fullmatch, items)):
            dialects = ["Jenkins"]
        case [_, _, _, _, _] if any(map(_RANDOM.fullmatch, items)):
            dialects = ["cronie"]
        case [_, _, day, _, weekday] if "?" in {day, weekday}:
            dialects, parts = ["Kubernetes"], ["0", *parts, "*"]
        case [_, _, day, _, weekday, _] if is_wrapped or "?" in {day, weekday}:
            dialects, parts = ["AWS EventBridge"], ["0", *parts]
        case [_, _, _, day, _, weekday] if "?" in {day, weekday}:
            dialects, parts = ["Quartz", "Spring"], [*parts, "*"]
        case [_, _, _, _, _, year] if _YEARS.match(year):
            dialects, parts = ["supercronic"], ["0", *parts]
        case [_, _, _, day, _, weekday, year] if year.startswith("*") or _YEARS.match(year):
            dialects = ["Quartz", "supercronic"] if "?" in {day, weekday} else ["supercronic"]
    return dialects, parts


def _translate_seven_fields(parts: list[str], dialect: str) -> dict[str, str]:
    """Translate seven fields, second to year, into `cron` and, for years, `start` and `end`; empty if impossible."""
    second, minute, hour, day, month, weekday, year = parts
    day, weekday = ("*" if each == "?" else each for each in (day, weekday))
    years = _YEARS.fullmatch(year)
    if "*" not in {day, weekday} or (year != "*" and years is None):
        return {}
    if dialect in _SUNDAY_IS_ONE:
        if re.search(r"[A-Za-z]/", f"{month} {weekday}"):  # Quartz versions disagree on a step after a name
            return {}
        weekday = ",".join(map(_name_quartz_weekdays, weekday.lower().split(",")))
    elif re.search(r"(^|,)[^-,]*/", weekday):  # these dialects disagree on where an open-ended week starts and ends
        return {}
    fields = [
        ",".join(unwrap_range(field, f"*{item}" if item.startswith("/") else item) for item in text.split(","))
        for field, text in zip((SECOND, *FIELDS), (second, minute, hour, day, month, weekday.lower()), strict=True)
    ]
    settings = {"cron": " ".join(fields[1:] if second == "0" else fields)}
    if years:
        settings |= {"start": f"{years[1]}-01-01T00:00:00", "end": f"{years[2] or years[1]}-12-31T23:59:59"}
    return settings


def _name_quartz_weekdays(item: str) -> str:
    """Rewrite a Quartz day-of-week item (Sunday is 1) with day names, which mean the same in every dialect."""
    if item == "l":
        return "sat"
    if "/" in item:
        pieces = unwrap_range(_QUARTZ_WEEKDAY, item).split(",")
        return ",".join(WEEKDAY.value_names[day - 1] for piece in pieces for day in expand_item(_QUARTZ_WEEKDAY, piece))
    return re.sub(r"(?<![#\d])\d+", lambda day: WEEKDAY.value_names[parse_value(_QUARTZ_WEEKDAY, day[0]) - 1], item)


def _translate_hashed(parts: list[str], dialect: str) -> dict[str, str]:
    """Replace each `H` or `~` with its lowest choice, and spread the start over the other choices with jitter.

    Returns schedule settings, with a longer catch-up window if the jitter spans hours. They are empty if a Jenkins
    expression restricts both day fields.
    """
    _, _, day, _, weekday = parts
    if dialect == "Jenkins" and "*" not in {day, weekday}:  # Jenkins requires both to match, cron either one
        return {}
    fields, slack = list[str](), dict[Field, int]()
    for field, text in zip(FIELDS, parts, strict=True):
        choices = [_lowest_choice(field, item) for item in text.split(",")]
        fields.append(",".join(item for item, _ in choices))
        slack[field] = min(spare for _, spare in choices)
    # Jitter never reaches the next occurrence, so it cannot move several runs of one hour to another hour.
    hours = slack[HOUR] if fields[0].isdigit() else 0
    settings = {"cron": " ".join(fields)}
    if jitter_ms := hours * MS_PER["h"] + slack[MINUTE] * MS_PER["m"]:
        settings["jitter"] = format_duration(jitter_ms)
    if hours:
        settings["catch_up.window"] = f"{hours + 2}h"  # the default window would cap the jitter at one hour
    return settings


def _lowest_choice(field: Field, item: str) -> tuple[str, int]:
    """Return a Jenkins `H` or cronie `~` item fixed at its lowest value, and how far that could shift upward.

    Any other item is returned unchanged, with 0.
    """
    match = _HASH.fullmatch(item) or _RANDOM.fullmatch(item)
    if match is None:
        return item, 0
    first, last = match["first"] or field.low, match["last"] or _HASH_MAXIMUM.get(field, field.high)
    allowed, step = expand_item(field, f"{first}-{last}"), int(match["step"] or 1)
    if step == 1:
        return str(first), len(allowed) - 1
    is_whole = field in {MINUTE, HOUR, MONTH} and len(allowed) == field.size
    return f"*/{step}" if is_whole else f"{first}-{last}/{step}", (len(allowed) - 1) % step
