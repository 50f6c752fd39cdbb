"""Answers "which period is this?".

A *period* is a calendar minute, hour, day, week, month, quarter or year. A run belongs to the period of the local time
that its job receives, so `period_of` takes that run's own UTC offset and needs no tzdata.

No definition states its unit, so `unit_of` infers it from the trigger. The result never depends on the current time.
`units_of_edit` gives the units in which two calendars are compared, and `are_close` and `half_interval_ms` say when two
runs may be the same work although a boundary lies between them.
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
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.calendar.searches import next_run, occurrences
from fencepost.runner.calendar.timing import Timing
from fencepost.runner.local_dates import local_date as local_date  # noqa: PLC0414 - re-export
from fencepost.runner.local_dates import period_dates
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, TriggerSpec, at_times

MAX_PER_PERIOD: Final = 100
"""Periods with more occurrences are not compared."""
CLOSE: Final = 4
"""Two runs are as good as one repeated if both calendars keep their own this many times further apart."""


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
_MAX_CURRENT: Final = 3
"""The world has at most this many dates at once."""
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

    def following(self) -> Period:
        if self.unit < Unit.DAY:
            return Period(self.unit, self.end_s, self.end_s + _SECONDS[self.unit])
        return period_of(self.unit, self.end_s * 1000, 0)


class SharedPeriod(NamedTuple):
    """The occurrences of an old and a new calendar in one period.

    Attributes:
        span: of that period, in the zone in which the old calendar is read.
        can_repeat: False if only exclusions kept a shorter period from ending the comparison. This one can then show a
            gap, but no repeat: a monthly job whose date is excluded does not become a quarterly one.
    """

    span: Span
    old: Sequence[int]
    new: Sequence[int]
    can_repeat: bool = True


def period_of(unit: Unit, at_ms: int, utc_offset_s: int) -> Period:
    """Return the period of a run that is due, or was triggered, at a time."""
    if unit < Unit.DAY:
        at_s = at_ms // 1000
        start_s = at_s - (at_s + utc_offset_s) % _SECONDS[unit]
        return Period(unit, start_s, start_s + _SECONDS[unit])
    first, last = period_dates(_PER[unit], local_date(at_ms, utc_offset_s))
    return Period(unit, _wall_time_s(first), _wall_time_s(last) + DAY_S)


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


def has_several_per_period(trigger: Every) -> bool:
    """Return whether an interval is shorter than the day or week in which its runs are counted."""
    days = _WEEK_DAYS if unit_of(trigger) is Unit.WEEK else 1
    return trigger.interval_s < days * DAY_S


def units_of_edit(old: TriggerSpec, new: TriggerSpec) -> list[Unit]:
    """Return the units in which an edit can repeat or leave out a run, shortest first."""
    shorter, longer = sorted(unit_of(trigger) or Unit.YEAR for trigger in (old, new))
    if longer <= Unit.DAY:
        # Otherwise a job on weekdays would be counted by the week whenever it is deployed on a day off.
        return [Unit.MINUTE, Unit.HOUR, Unit.DAY]
    # A week can hold the end of one month and the start of the next, which are two periods of a monthly job.
    return [unit for unit in Unit if unit is not Unit.WEEK or shorter <= Unit.WEEK]


def _is_last_unit(unit: Unit, old: TriggerSpec, new: TriggerSpec) -> bool:
    """Return whether a shared period of this unit ends a comparison, because one of the calendars recurs in it.

    Longer ones would mislead: a month has four or five Mondays.
    """
    return unit >= Unit.DAY and any(unit >= (unit_of(trigger) or Unit.YEAR) for trigger in (old, new))


def _is_own_period(period: Period, old: Timing, new: Timing, old_zone: tzinfo, new_zone: tzinfo) -> bool:
    """Return whether a period would end a comparison if neither calendar had exclusions."""
    if old.exclusions == new.exclusions == NO_EXCLUSIONS or not _is_last_unit(period.unit, old.trigger, new.trigger):
        return False
    return bool(nominal_times(old, period.span_in(old_zone)) and nominal_times(new, period.span_in(new_zone)))


def shared_periods(
    old: Timing, new: Timing, now_ms: int, zone: tzinfo, last_ms: int | None = None
) -> Iterator[SharedPeriod]:
    """Yield the current periods of one zone in which both calendars have an occurrence, shortest first.

    Args:
        last_ms: a past occurrence that counts as one of the old calendar, although it may be from an earlier one.
    """
    utc_offset_s = offset_s(zone, now_ms // 1000)
    units = units_of_edit(old.trigger, new.trigger)
    only_date_unit = Unit.DAY if units[-1] is Unit.DAY else None
    # Asking for the day first lets one search answer for the minute and the hour too.
    if times_within(new, period_of(Unit.DAY, now_ms, utc_offset_s).span_in(zone)) == ():
        units = [unit for unit in units if unit >= Unit.DAY]
    can_repeat = True
    for unit in units:
        period = period_of(unit, now_ms, utc_offset_s)
        span = period.span_in(zone)
        new_times = times_within(new, span)
        if new_times is None:
            return
        is_own = _is_own_period(period, old, new, zone, zone)
        # A job's own period counts even without a new occurrence, which the removal of an exclusion may yet add.
        if not new_times and not is_own and unit is not only_date_unit:
            continue
        old_times = times_within(old, span)
        if old_times is None:
            return
        if old_times or (last_ms is not None and last_ms >= span.start_ms):
            yield SharedPeriod(span, old_times, new_times, can_repeat)
            if new_times and _is_last_unit(unit, old.trigger, new.trigger):
                return
        can_repeat = can_repeat and not is_own


def local_periods(
    old: Timing, new: Timing, now_ms: int, last: tuple[int, int] | None
) -> Iterator[dict[Period, SharedPeriod]]:
    """Like `shared_periods`, but read each calendar in its own zone, as its jobs do. Only units of dates are yielded.

    A change of zone moves the local clock, so each unit can have several current periods. They are in order.

    Args:
        last: the time and UTC offset of the last run, which an earlier zone may have put in a later period.
    """
    old_zone, new_zone = old.zone, new.zone
    can_repeat = True
    for unit in units_of_edit(old.trigger, new.trigger):
        if unit < Unit.DAY:
            continue
        current = [period_in(unit, now_ms, zone) for zone in (old_zone, new_zone)]
        latest = max(current if last is None else [*current, period_of(unit, *last)])
        shared = {}
        is_own = False
        period = min(current)
        for _ in range(_MAX_CURRENT):
            span = period.span_in(old_zone)
            new_times = times_within(new, period.span_in(new_zone))
            if new_times and (old_times := times_within(old, span)):
                shared[period] = SharedPeriod(span, old_times, new_times, can_repeat)
            else:
                is_own = is_own or _is_own_period(period, old, new, old_zone, new_zone)
            if period == latest:
                break
            period = period.following()
        yield shared
        if shared and _is_last_unit(unit, old.trigger, new.trigger):
            return
        can_repeat = can_repeat and not is_own


def has_date_periods(old: TriggerSpec, new: TriggerSpec) -> bool:
    """Return whether the runs of both triggers stand for dates. An hourly job has its runs whatever the date."""
    return all((unit_of(trigger) or Unit.YEAR) >= Unit.DAY for trigger in (old, new))


def times_within(timing: Timing, span: Span) -> Sequence[int] | None:
    """Return the times that run within a span; None if there are too many to compare."""
    within = takewhile(lambda each: each.at_ms < span.end_ms, occurrences(timing, span.start_ms - 1))
    found = list(islice(within, MAX_PER_PERIOD + 1))
    if len(found) > MAX_PER_PERIOD:
        return None
    return tuple(each.at_ms for each in found if each.skipped is None)


def nominal_times(timing: Timing, span: Span) -> Sequence[int]:
    """Like `times_within`, but include the excluded times. Return none if there are too many to compare."""
    return times_within(replace(timing, exclusions=NO_EXCLUSIONS), span) or ()


def unbounded(timing: Timing) -> Timing:
    """Return a calendar as if it had always been in force, and always would be."""
    if isinstance(timing.trigger, Every):
        interval_s = timing.trigger.interval_s
        anchor_ms = timing.trigger.counts_from_ms(timing.anchor_ms) % (interval_s * 1000)
        timing = replace(timing, trigger=Every(interval_s), anchor_ms=anchor_ms)
    return replace(timing, start_ms=None, end_ms=None, defined_ms=None)


def are_close(old: Timing, new: Timing, old_ms: int, new_ms: int) -> bool:
    """Return whether a time of the new calendar follows one of the old far sooner than runs do under either."""
    span_ms = CLOSE * (new_ms - old_ms)
    if span_ms <= 0:
        return False
    after_old = next_run(unbounded(old), old_ms)
    if after_old is None or after_old.at_ms <= old_ms + span_ms:
        return False
    before_new = next_run(unbounded(new), new_ms - span_ms - 1)
    return before_new is not None and before_new.at_ms == new_ms


def half_interval_ms(trigger: Every) -> int:
    """Return how long after the last run, inclusive, the first run of an interval with an origin repeats it."""
    return trigger.interval_s * 1000 // 2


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
