"""Cron expressions and durations in the syntax of Go's `robfig/cron` and `time`, used by Kubernetes and dkron. Pure."""

import re
from typing import Any, Final

from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.cron.expression import parse
from fencepost.schedules.importing.job import PLACEHOLDER, Review, Untranslatable
from fencepost.schedules.importing.limits import MAX_LINE_CHARS, check_limit

_ZONE: Final = re.compile(r"(?:CRON_)?TZ=(\S+)\s+(.*)", re.DOTALL)
_DURATION: Final = re.compile(r"([0-9]{1,19}(?:\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h)")
_S_PER: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_WITH_SECONDS: Final = 6
_ANY: Final = frozenset({"*", "*/1"})


def translate_timing(text: str, timezone: str, field_count: int, review: Review) -> dict[str, Any]:
    """Translate a Go cron schedule to `ScheduleBody` fields. Times in a DST gap are skipped; in a fold they run twice.

    An invalid expression flags the job in `review` and gives a placeholder `cron`.

    Args:
        text: a cron expression or a name such as `@daily`, optionally preceded by `TZ=ZONE`.
        timezone: applies if the text has no zone.
        field_count: how many fields the source scheduler requires.
    """
    check_limit(len(text), MAX_LINE_CHARS, "characters per schedule expression")
    zoned = _ZONE.fullmatch(text.strip())
    timezone, text = (zoned[1], zoned[2]) if zoned else (timezone, text.strip())
    try:
        if text.startswith("@every "):
            return {"every_s": max(1, int(parse_duration_s(text.removeprefix("@every ")))), "timezone": timezone}
        cron = text if text.startswith("@") else _translate_fields(text, field_count, review)
        dst = {} if parse(cron).wildcard or timezone == "UTC" else {"dst_gap": "skip", "dst_fold": "both"}
    except (BadExpression, Untranslatable) as error:
        review.block(f"schedule {text!r}: {error}")
        return {"cron": PLACEHOLDER, "timezone": timezone}
    return {"cron": cron, "timezone": timezone, **dst}


def parse_duration_s(text: str) -> float:
    """Parse a duration such as `1h30m`. Raises `Untranslatable` if it is invalid."""
    if not re.fullmatch(f"0|(?:{_DURATION.pattern}){{1,20}}", text):
        raise Untranslatable(f"invalid duration {text!r}")
    return sum(float(number) * _S_PER[unit] for number, unit in _DURATION.findall(text))


def explicit_steps(field: str, first: int, last: int) -> str:
    """Rewrite the open-ended steps of a day field as ranges: `*/2` becomes `1-31/2`.

    Fencepost, like cron, requires both day fields to match if either starts with `*`. The Go parsers do so only for a
    bare `*`.
    """
    items = []
    for item in field.split(","):
        start, slash, step = item.partition("/")
        items.append(f"{first if start == '*' else start}-{last}/{step}" if slash and "-" not in start else item)
    return "*" if "*" in items else ",".join(items)


def _translate_fields(text: str, field_count: int, review: Review) -> str:
    """Convert five or six Go cron fields to a cron expression; any other number raises Untranslatable.

    Flags the job for review unless there are `field_count`.
    """
    fields = text.replace("?", "*").split()
    problem = f"expected {field_count} fields, found {len(fields)}"
    if len(fields) not in {_WITH_SECONDS - 1, _WITH_SECONDS}:
        raise Untranslatable(problem)
    if len(fields) != field_count:
        review.block(f"schedule {text!r}: {problem}; check whether the first is seconds or minutes")
    *clock, day, month, weekday = fields
    if clock[0] == "0" and len(fields) == _WITH_SECONDS:
        del clock[0]
    day, weekday = (each if _ANY.isdisjoint(each.split(",")) else "*" for each in (day, weekday))
    return " ".join([*clock, explicit_steps(day, 1, 31), month, explicit_steps(weekday, 0, 6)])
