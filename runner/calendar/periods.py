"""Answers "which period is this?".

A *period* is a calendar minute, hour, day, week, month, quarter or year. A run belongs to the period of the local time
that its job receives, so `period_of` takes that run's own UTC offset and needs no tzdata.

No definition states its unit, so `unit_of` infers it from the trigger. The result never depends on the current time.
"""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, time, tzinfo
from enum import IntEnum
from functools import lru_cache
from itertools import islice, pairwise, takewhile
from statistics import median_low
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.once import Per
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.cron.months import selected_months
from fencepost.runner.calendar.cron.wall import DAY_S, EPOCH_ORDINAL
from fencepost.runner.calendar.timing import Timing, next_occurrence, occurrences, pieces
from fencepost.runner.local_dates import Dates, period_dates
from fencepost.runner.local_dates import local_date as local_date  # noqa: PLC0414 - re-export
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, TriggerSpec, at_times

MAX_PER_PERIOD: Final = 100
"""Periods with more occurrences are not compared."""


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
_PER: Final[dict[Unit, Per]] = {
    Unit.DAY: "day",
    Unit.WEEK: "week",
    Unit.MONTH: "month",
    Unit.QUARTER: "quarter",
    Unit.YEAR: "year",
}
_WEEK_DAYS: Final = 7
_LONGEST_DAYS: Final = {Unit.DAY: 1, Unit.WEEK: _WEEK_DAYS, Unit.MONTH: 31, Unit.QUARTER: 92, Unit.YEAR: 366}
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


def period_of(unit: Unit, at_ms: int, utc_offset_s: int) -> Period:
    """Return the period of a run that is due, or was triggered, at a time."""
    if unit < Unit.DAY:
        at_s = at_ms // 1000
        start_s = at_s - (at_s + utc_offset_s) % _SECONDS[unit]
        return Period(unit, start_s, start_s + _SECONDS[unit])
    first, last = period_dates(_PER[unit], local_date(at_ms, utc_offset_s))
    return Period(unit, _wall_time_s(first), _wall_time_s(last) + DAY_S)


def length_ms(unit: Unit) -> int:
    """Return the length of a unit's longest period, apart from clock changes."""
    return (_SECONDS[unit] if unit < Unit.DAY else _LONGEST_DAYS[unit] * DAY_S) * 1000


def per_of(unit: Unit) -> Per:
    """Return the shortest period of whole dates that contains one of a unit."""
    return _PER[max(unit, Unit.DAY)]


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


def times_within(timing: Timing, span: Span) -> Sequence[int] | None:
    """Return the times that run within a span; None if there are too many to compare."""
    within = takewhile(lambda each: each.at_ms < span.end_ms, occurrences(timing, span.start_ms - 1))
    found = list(islice(within, MAX_PER_PERIOD + 1))
    if len(found) > MAX_PER_PERIOD:
        return None
    return tuple(each.at_ms for each in found if each.skipped is None)


def span_of(dates: Dates, timing: Timing) -> Span:
    """Return the times at which a calendar's zone has these dates."""
    return Period(Unit.DAY, _wall_time_s(dates.first), _wall_time_s(dates.last) + DAY_S).span_in(timing.zone)


def before_date_ms(timing: Timing, day: date) -> int:
    """Return the time after which a calendar's occurrences have this local date, or a later one."""
    wall_s = _wall_time_s(day)
    if timing.splice is None:
        return _midnight_ms(wall_s, timing.zone) - 1
    # The date begins in the first piece that reaches it, whatever the zones of the others.
    for piece in pieces(timing, (wall_s - DAY_S) * 1000):
        after_ms = max(_midnight_ms(wall_s, piece.zone), piece.start_ms or 0) - 1
        if next_occurrence(piece, after_ms) is not None:
            return after_ms
    return (wall_s + DAY_S) * 1000


def unbounded(timing: Timing) -> Timing:
    """Return a calendar as if it had always been in force, and always would be."""
    if isinstance(timing.trigger, Every):
        interval_s = timing.trigger.interval_s
        anchor_ms = timing.trigger.counts_from_ms(timing.anchor_ms) % (interval_s * 1000)
        timing = replace(timing, trigger=Every(interval_s), anchor_ms=anchor_ms)
    return replace(timing, start_ms=None, end_ms=None, defined_ms=None, splice=None)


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
