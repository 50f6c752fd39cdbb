"""Validates `shift` against the trigger and the exclusions of its schedule."""

from collections.abc import Iterator
from datetime import UTC, datetime, time
from typing import Final

from msgspec import UNSET, UnsetType

from fencepost.models.definitions import ScheduleBody
from fencepost.models.shift import Shift
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.exclusions import WeeklyWindow, parse_exclusion
from fencepost.runner.calendar.shifting import is_at_most_daily
from fencepost.runner.calendar.zones import zone
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, ScheduleSpec, TriggerSpec

MAX_DAYS: Final = 20
"""The business days of four weeks. No occurrence moves by more than 31 days."""

_DAY_MINUTES: Final = DAY_S // 60


def checked_shift(body: ScheduleBody, trigger: TriggerSpec) -> Shift | UnsetType:
    """Return the `shift` of a schedule whose trigger and exclusions are valid; raise InvalidDefinition if it cannot apply."""
    if body.shift is UNSET:
        return UNSET
    if not 0 <= body.shift.days <= MAX_DAYS:
        raise InvalidDefinition(
            ("shift", "days"), f"it is out of range; use 0 to {MAX_DAYS}, and `to` for the direction"
        )
    check_shiftable(body, trigger)
    return body.shift


def check_shiftable(body: ScheduleBody | ScheduleSpec, trigger: TriggerSpec) -> None:
    """Raise InvalidDefinition if no `shift` can apply to this trigger and these exclusions."""
    _check_whole_days(body.exclude)
    parts = trigger.triggers if isinstance(trigger, AnyOf) else (trigger,)
    _check_combination(parts)
    for part in parts:
        _check_at_most_daily(part)
    _check_one_time_of_day(parts, body.timezone)
    if body.dst_fold == "both":
        message = '"both" can run twice on one day, which `shift` does not allow; use "first" or "last"'
        raise InvalidDefinition(("dst_fold",), message)
    if body.dst_gap == "skip":
        message = '"skip" would drop an occurrence, which `shift` does not allow; use "next"'
        raise InvalidDefinition(("dst_gap",), message)


def _check_whole_days(exclude: tuple[str, ...]) -> None:
    for index, text in enumerate(exclude):
        entry = parse_exclusion(text)
        if isinstance(entry, WeeklyWindow) and (entry.from_minute, entry.to_minute) != (0, _DAY_MINUTES):
            message = f"{text!r} excludes part of a day, but `shift` moves by whole days; exclude whole days only"
            raise InvalidDefinition(("exclude", index), message)


def _check_combination(parts: tuple[TriggerSpec, ...]) -> None:
    at_count = sum(isinstance(part, At) for part in parts)
    if 0 < at_count < len(parts):
        message = (
            "cannot be combined with an `at` beside a recurring trigger: if the `at` stands in for an excluded date,"
            " both would run; remove the `at`, or give it a schedule of its own"
        )
        raise InvalidDefinition(("shift",), message)
    if len(parts) > 1 and any(isinstance(part, Every) for part in parts):
        message = (
            "cannot be combined with an `every` beside another trigger, because they may be due twice on one day;"
            " give the interval a schedule of its own"
        )
        raise InvalidDefinition(("shift",), message)


def _check_at_most_daily(part: TriggerSpec) -> None:
    if isinstance(part, Every) and not is_at_most_daily(part):
        message = (
            'needs one time of day, but `every` is not a whole number of days; write one, such as "14d", or use cron'
        )
        raise InvalidDefinition(("shift",), message)
    if isinstance(part, Cron) and not is_at_most_daily(part):
        message = (
            f"needs one time of day, but cron {part.expression!r} allows several;"
            " write one hour and one minute, or give each time a schedule of its own"
        )
        raise InvalidDefinition(("shift",), message)


def _check_one_time_of_day(parts: tuple[TriggerSpec, ...], timezone: str) -> None:
    """Refuse different times of day, which would change the order of two occurrences that move to one day."""
    times = sorted({each for part in parts for each in _times_of_day(part, timezone)})
    if len(times) > 1:
        message = (
            f"needs one time of day, but the schedule is due at {times[0]} and at {times[1]} in {timezone};"
            " use one time, or give each a schedule of its own"
        )
        raise InvalidDefinition(("shift",), message)


def _times_of_day(part: TriggerSpec, timezone: str) -> Iterator[time]:
    if isinstance(part, Cron):
        expression = parse(part.expression)
        hour, minute = divmod(expression.minutes_of_day[0], 60)
        yield time(hour, minute, expression.seconds[0])
    elif isinstance(part, At):
        for at_ms in part.instants_ms:
            yield datetime.fromtimestamp(at_ms / 1000, UTC).astimezone(zone(timezone)).time()
