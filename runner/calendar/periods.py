"""Answers "which period is this?".

A *period* is a calendar minute, hour, day, week, month, quarter or year. A run belongs to the period of the local time
that its job receives, so `period_of` takes that run's own UTC offset and needs no tzdata.

No definition states its unit, so `unit_of` infers it from the trigger. The result never depends on the current time.
"""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, time, timedelta, tzinfo
from enum import IntEnum
from functools import lru_cache
from itertools import pairwise
from statistics import median_low
from typing import Final, NamedTuple

from fencepost.runner.calendar.expression import parse
from fencepost.runner.calendar.fire_times import offset_s
from fencepost.runner.calendar.months import selected_months
from fencepost.runner.calendar.wall import DAY_S, EPOCH_ORDINAL
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, TriggerSpec, at_times


class Unit(IntEnum):
    """The kinds of period, shortest first. A week begins on Monday."""

    MINUTE = 1
    HOUR = 2
    DAY = 3
    WEEK = 4
    MONTH = 5
    QUARTER = 6
    YEAR = 7


_SECONDS: Final = {Unit.MINUTE: 60, Unit.HOUR: 3_600}
_MONTHS: Final = {Unit.MONTH: 1, Unit.QUARTER: 3, Unit.YEAR: 12}
_WEEK_DAYS: Final = 7
_SAMPLE_YEAR: Final = date(2028, 1, 1)
"""Cron expressions are judged by their dates in this year. It is a leap year, so every date has a match."""
_INTERVALS_BELOW_S: Final = {
    Unit.MINUTE: 2 * 60,
    Unit.HOUR: 2 * 3_600,
    Unit.DAY: 2 * DAY_S,
    Unit.WEEK: 28 * DAY_S,
    Unit.MONTH: 89 * DAY_S,
    Unit.QUARTER: 365 * DAY_S,
}


class Span(NamedTuple):
    """The Unix times from `start_ms` until before `end_ms`."""

    start_ms: int
    end_ms: int

    def covers(self, at_ms: int) -> bool:
        return self.start_ms <= at_ms < self.end_ms


class Period(NamedTuple):
    """One period. Two runs are in the same period if these compare equal, whatever their time zones.

    Attributes:
        start_s: a wall time for a day or longer. A minute or an hour has a Unix time, because clock changes repeat them.
        end_s: likewise; exclusive.
    """

    unit: Unit
    start_s: int
    end_s: int

    def span_in(self, zone: tzinfo) -> Span:
        """Return the times at which a zone is in this period."""
        if self.unit < Unit.DAY:
            return Span(self.start_s * 1000, self.end_s * 1000)
        return Span(_midnight_ms(self.start_s, zone), _midnight_ms(self.end_s, zone))

    def following(self) -> "Period":
        if self.unit < Unit.DAY:
            return Period(self.unit, self.end_s, self.end_s + _SECONDS[self.unit])
        return period_of(self.unit, self.end_s * 1000, 0)


def local_date(at_ms: int, utc_offset_s: int) -> date:
    """Return the date that a job receives for a time."""
    return _date_of(at_ms // 1000 + utc_offset_s)


def period_of(unit: Unit, at_ms: int, utc_offset_s: int) -> Period:
    """Return the period of a run that is due, or was triggered, at a time."""
    if unit < Unit.DAY:
        at_s = at_ms // 1000
        start_s = at_s - (at_s + utc_offset_s) % _SECONDS[unit]
        return Period(unit, start_s, start_s + _SECONDS[unit])
    day = local_date(at_ms, utc_offset_s)
    if unit is Unit.DAY:
        first = day
        following = first + timedelta(days=1)
    elif unit is Unit.WEEK:
        first = day - timedelta(days=day.weekday())
        following = first + timedelta(weeks=1)
    else:
        months = _MONTHS[unit]
        first = date(day.year, (day.month - 1) // months * months + 1, 1)
        following = (first + timedelta(days=31 * months)).replace(day=1)
    return Period(unit, _wall_time_s(first), _wall_time_s(following))


def period_in(unit: Unit, at_ms: int, zone: tzinfo) -> Period:
    """Like `period_of`, for a time whose offset is not stored yet."""
    return period_of(unit, at_ms, offset_s(zone, at_ms // 1000))


@lru_cache(maxsize=256)
def unit_of(trigger: TriggerSpec) -> Unit | None:
    """Return the shortest unit in which a trigger recurs; None if it has no times, or only one.

    A job on weekdays is daily, one on Mondays and Thursdays is weekly, and one on the 1st and the 15th is monthly.
    For a dependant, pass the first trigger of its chain.
    """
    parts = trigger.triggers if isinstance(trigger, AnyOf) else (trigger,)
    units = [_unit_of_interval(part.interval_s) for part in parts if isinstance(part, Every)]
    if crons := [part.expression for part in parts if isinstance(part, Cron)]:
        units.append(_unit_of_crons(crons))
    if units:
        return min(units)  # any `at` times beside them are further runs
    if not isinstance(trigger, At | AnyOf):
        return None
    gaps_s = [(later_ms - at_ms) // 1000 for at_ms, later_ms in pairwise(sorted(at_times(trigger)))]
    return _unit_of_interval(median_low(gaps_s)) if gaps_s else None


def _unit_of_interval(interval_s: int) -> Unit:
    return next((unit for unit, limit_s in _INTERVALS_BELOW_S.items() if interval_s < limit_s), Unit.YEAR)


def _unit_of_crons(crons: Sequence[str]) -> Unit:
    # Months without a match are left out, so that a job which runs on every day of the summer is daily.
    days: dict[int, set[int]] = {}
    lengths: dict[int, int] = {}
    for month in (month for cron in crons for month in selected_months(cron, _SAMPLE_YEAR, 12) if month.ordinals):
        before = month.first.toordinal() - 1
        days.setdefault(month.first.month, set()).update(ordinal - before for ordinal in month.ordinals)
        lengths[month.first.month] = (month.following - month.first).days
    if _is_most(sum(map(len, days.values())), of=sum(lengths.values())):
        return _unit_within_day(crons)
    if days and all(max(_gaps_in_month(days[month], lengths[month])) <= _WEEK_DAYS for month in days):
        return Unit.WEEK
    for unit in (Unit.MONTH, Unit.QUARTER):
        numbers = {(month - 1) // _MONTHS[unit] for month in days}
        if any(number + 1 in numbers for number in numbers):
            return unit
    return Unit.YEAR


def _unit_within_day(crons: Sequence[str]) -> Unit:
    minutes = {minute for cron in crons for minute in parse(cron).minutes_of_day}
    if _is_most(len(minutes), of=24 * 60):
        return Unit.MINUTE
    return Unit.HOUR if _is_most(len({minute // 60 for minute in minutes}), of=24) else Unit.DAY


def _is_most(count: int, *, of: int) -> bool:
    return 2 * count > of


def _gaps_in_month(days: set[int], length: int) -> Iterator[int]:
    """Yield the distances between matching days, and to the days just outside the month."""
    return (later - day for day, later in pairwise([0, *sorted(days), length + 1]))


def _date_of(wall_s: int) -> date:
    return date.fromordinal(wall_s // DAY_S + EPOCH_ORDINAL)


def _wall_time_s(day: date) -> int:
    return (day.toordinal() - EPOCH_ORDINAL) * DAY_S


def _midnight_ms(wall_s: int, zone: tzinfo) -> int:
    return int(datetime.combine(_date_of(wall_s), time(), zone).timestamp()) * 1000
