"""Describes triggers in English."""

import re
from itertools import pairwise
from typing import Final

from fencepost.console.times import duration
from fencepost.models.definitions import TriggerBody
from fencepost.models.schedules import ScheduleForm

_DAYS: Final = ("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
_EVERY: Final = {60: "Every minute", 3_600: "Every hour", 86_400: "Every day"}
_NUMBER: Final = re.compile(r"\d{1,2}")
_STEP: Final = re.compile(r"\*/(\d{1,2})")


def describe_trigger(row: ScheduleForm) -> str:
    """Describe when a schedule runs, with its time zone if that matters."""
    words = _describe(row)
    zone = row.timezone.rpartition("/")[2].replace("_", " ")
    has_clock = zone != "UTC" and any(letter.isdigit() for letter in words) and not (row.every_s or row.after)
    return f"{words}, {zone}" if has_clock else words


def _describe(row: ScheduleForm | TriggerBody) -> str:
    """Describe a schedule's triggers in English."""
    if isinstance(row, ScheduleForm) and row.triggers:
        return ", or ".join(_describe(each) for each in row.triggers)
    if isinstance(row, ScheduleForm) and row.manual:
        return "Manual only"
    if isinstance(row, ScheduleForm) and row.after:
        return f"After {row.after}"
    if row.every_s:
        return _EVERY.get(row.every_s) or f"Every {duration(row.every_s)}"
    if row.at:
        return "Once" if isinstance(row.at, str) or len(row.at) == 1 else f"{len(row.at)} times"
    return describe_cron(row.cron or "")


def describe_cron(expression: str) -> str:
    """Describe a simple cron expression, such as `Mon to Fri at 07:00`; return any other unchanged."""
    fields = expression.split()
    if len(fields) != 5:  # noqa: PLR2004 -- with seconds there are six
        return expression
    minute, hour, day, month, weekday = fields
    days = (
        _describe_weekdays(weekday)
        if (day, month) == ("*", "*")
        else _describe_day_of_month(day)
        if (month, weekday) == ("*", "*")
        else None
    )
    times = _describe_times_of_day(minute, hour)
    if days is None or times is None:
        return expression
    if times.startswith("Every") and days:
        return f"{times}, {days}"
    return f"{days} {times.lower()}" if days else times


def _describe_times_of_day(minute: str, hour: str) -> str | None:
    """Describe the minute and hour fields; None if they are too complex."""
    if hour == "*" and (step := _uniform_step(minute, 60)):
        return "Every minute" if step == 1 else f"Every {step} min"
    minutes, hours = minute.split(","), hour.split(",")
    if not all(map(_NUMBER.fullmatch, minutes)) or len(minutes) * len(hours) > 3:  # noqa: PLR2004 -- a longer list is not short
        return None
    past = "" if [*map(int, minutes)] == [0] else f" at {' and '.join(f':{int(each):02}' for each in minutes)}"
    if step := _uniform_step(hour, 24):
        return f"Every hour{past}" if step == 1 else f"Every {step} h{past}"
    if not all(map(_NUMBER.fullmatch, hours)):
        return None
    return f"At {' and '.join(f'{int(at):02}:{int(past):02}' for at in hours for past in minutes)}"


def _uniform_step(field: str, period: int) -> int | None:
    """Return the interval of `*` or `*/N`; None for other fields, or if N does not divide the period.

    Steps restart each period: `*/45` matches :00 and :45, which is not every 45 minutes.
    """
    if field == "*":
        return 1
    step = int(match[1]) if (match := _STEP.fullmatch(field)) else 0
    return step if step and period % step == 0 else None


def _describe_weekdays(weekday: str) -> str | None:
    """Describe the weekday field: "" for every day, None if it is too complex."""
    if weekday == "*":
        return ""
    names = {name.lower(): n for n, name in enumerate(_DAYS[:7])}
    days: list[int] = []
    for part in weekday.lower().split(","):
        ends = [names.get(each, int(each) if re.fullmatch("[0-7]", each) else -1) for each in part.split("-")]
        if -1 in ends or len(ends) > 2 or ends != sorted(ends):  # noqa: PLR2004 -- a range has two ends
            return None
        days += range(ends[0], ends[-1] + 1)
    is_consecutive = len(days) > 2 and all(after - before == 1 for before, after in pairwise(days))  # noqa: PLR2004
    return f"{_DAYS[days[0]]} to {_DAYS[days[-1]]}" if is_consecutive else ", ".join(_DAYS[each] for each in days)


def _describe_day_of_month(day: str) -> str | None:
    """Describe a cron day-of-month field in English; None unless it is a single number."""
    return f"On day {int(day)} of the month" if _NUMBER.fullmatch(day) else None
