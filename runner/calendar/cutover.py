"""Finds the first moment at which one calendar can replace another without adding a run to a period or taking one away.

It counts calendars, never runs. Exclusions, `start` and `end` play no part either, because an edit can change them at
any time. See runner/planning/DESIGN.md for the clauses of the rule.

A *position* orders the occurrences of both calendars. It is a local time, which each timing reads in its own zone,
unless one of them is counted by elapsed time.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from datetime import timedelta, timezone, tzinfo
from heapq import merge
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.periods import MAX_PER_PERIOD, Period, Unit, length_ms, period_in, period_of, unit_of
from fencepost.runner.calendar.timing import Timing, last_run_ms, occurrences
from fencepost.runner.schedule_spec import Every

_DAY_MS: Final = DAY_S * 1000
_MAX_CANDIDATES: Final = 4 * MAX_PER_PERIOD
"""The occurrences of both calendars in two periods that can be counted."""
_LOOK_BACK_MS: Final = (_DAY_MS + 3_600_000, 32 * _DAY_MS)
"""The usual calendars find their last occurrence within one of these."""


class Side(NamedTuple):
    """One of the two calendars.

    Attributes:
        pieces: its timings in order, each with the bounds in which it applies, and without exclusions.
        passed_ms: its occurrences up to this time have passed.
    """

    pieces: Sequence[Timing]
    passed_ms: int

    @property
    def recurring(self) -> Timing | None:
        """Its latest timing that has periods."""
        return next((each for each in reversed(self.pieces) if unit_of(each.trigger) is not None), None)

    def times_after(self, after_ms: int) -> Iterator[int]:
        for piece in self.pieces:
            if piece.is_within_end(after_ms + 1):
                yield from (each.at_ms for each in occurrences(piece, after_ms))

    def last_until(self, until_ms: int) -> int | None:
        """Return its latest occurrence up to a time, or None."""
        for piece in reversed(self.pieces):
            to_ms = until_ms if piece.is_within_end(until_ms) else piece.end_ms or 0
            first_ms = piece.start_ms or 0
            for from_ms in (*(to_ms - each for each in _LOOK_BACK_MS if to_ms - each > first_ms), first_ms - 1):
                if (found_ms := last_run_ms(piece, from_ms, to_ms)) is not None:
                    return found_ms
        return None


class Boundary(NamedTuple):
    """The occurrences around a cutover.

    Attributes:
        former_ms: the last occurrence of the old calendar that stays, whether it has passed or not.
        withheld_ms: the last occurrence of the new calendar that does not run.
        first_ms: the first one that does.
    """

    former_ms: int | None
    withheld_ms: int | None
    first_ms: int | None

    @property
    def cutover_ms(self) -> int:
        """The time from which the old calendar makes no difference."""
        return max(self.former_ms or 0, self.withheld_ms or 0)

    @property
    def is_in_order(self) -> bool:
        """Whether the first new occurrence follows the last former one. Only a change of zone can prevent that."""
        return self.first_ms is None or self.former_ms is None or self.former_ms < self.first_ms


def find_cutover(old: Side, new: Side) -> Boundary:
    """Return where `new` takes over from `old`. Both must be `recurring`.

    Raises:
        BadExpression: see `occurrences`.
    """
    old_timing, new_timing = _recurring(old), _recurring(new)
    zone = None
    if not (is_counted_by_date(old_timing) and is_counted_by_date(new_timing)):
        zone = timezone(timedelta(seconds=offset_s(new_timing.zone, new.passed_ms // 1000)))
    olds, news = _Positions(old, zone), _Positions(new, zone)
    cutover = max(olds.passed, news.passed)
    later = merge(*((position for position, _ in each.after(cutover)) for each in (olds, news)))
    has_periods = not any(is_long_interval(each) for each in (old_timing, new_timing))
    fits = _keeps_counts if has_periods else _keeps_gap
    for position in chain((cutover,), islice(later, _MAX_CANDIDATES)):
        cutover = position
        if fits(olds, news, cutover):
            break
    return Boundary(olds.last_until(cutover), news.last_until(cutover), news.first_after(cutover))


def period_start_ms(old: Side, other: Side, at_ms: int) -> int:
    """Return the time from which another calendar's occurrences share a period with an occurrence of `old`."""
    timings = [each for each in (old.recurring, other.recurring) if each is not None]
    if any(map(is_long_interval, timings)):
        return at_ms - max(map(spacing_ms, timings)) // 2  # an earlier one stands for the previous occurrence
    zone = other.pieces[-1].zone
    own_zone = next(each.zone for each in old.pieces if each.is_within_end(at_ms))
    period = period_in(max(map(unit_in, timings)), at_ms, own_zone if all(map(is_counted_by_date, timings)) else zone)
    return period.span_in(zone).start_ms


def is_counted_by_date(timing: Timing) -> bool:
    """Return whether a timing's runs stand for local dates. An hourly job has its runs whatever the date."""
    if isinstance(timing.trigger, Every):
        return timing.trigger.interval_s == DAY_S
    return unit_in(timing) >= Unit.DAY


def unit_in(timing: Timing) -> Unit:
    unit = unit_of(timing.trigger)
    assert unit is not None, "the timing has periods"
    return unit


def spacing_ms(timing: Timing) -> int:
    """Return a recurring timing's interval, or the length of its period."""
    return timing.trigger.interval_s * 1000 if isinstance(timing.trigger, Every) else length_ms(unit_in(timing))


def _recurring(side: Side) -> Timing:
    timing = side.recurring
    assert timing is not None, "only calendars with periods are compared"
    return timing


def is_long_interval(timing: Timing) -> bool:
    """Return whether a timing is an interval of several days, which has no periods."""
    return isinstance(timing.trigger, Every) and timing.trigger.interval_s > DAY_S


class _Positions:
    """The occurrences of one calendar by position.

    Args:
        zone: the one in which to read every time, instead of each timing's own.
    """

    def __init__(self, side: Side, zone: tzinfo | None) -> None:
        self.timing = _recurring(side)
        self._side = side
        self._zones = [(piece, zone or piece.zone) for piece in side.pieces]
        self._periods: dict[Period, list[int]] = {}
        # After an immediate change of zone, the latest local time need not be that of the last piece.
        lasts = ((Side((piece,), 0).last_until(side.passed_ms), each) for piece, each in self._zones)
        passed = [(_position(at_ms, each), at_ms) for at_ms, each in lasts if at_ms is not None]
        self.passed = max((position for position, _ in passed), default=0)
        self._last_passed_ms = max((at_ms for _, at_ms in passed), default=None)

    def after(self, position: int) -> Iterator[tuple[int, int]]:
        """Yield the position and the time of each occurrence after a position."""
        found = [
            _after(piece, zone, position) for piece, zone in self._zones if piece.is_within_end(position - _DAY_MS)
        ]
        return found[0] if len(found) == 1 else merge(*found)

    def first_after(self, position: int) -> int | None:
        """Return the time of the first occurrence after a position that has not passed."""
        return next((at_ms for _, at_ms in self.after(position) if at_ms > self._side.passed_ms), None)

    def last_until(self, position: int) -> int | None:
        """Return the time of the last occurrence that has passed, or is at or before a position."""
        first_ms = self.first_after(position)
        if first_ms == next(self._side.times_after(self._side.passed_ms), None):
            return self._last_passed_ms
        return self._side.last_until(position + _DAY_MS if first_ms is None else first_ms - 1)

    def within(self, period: Period) -> list[int]:
        """Return the positions in a period, but at most one more than `MAX_PER_PERIOD`."""
        if period not in self._periods:
            self._periods[period] = self._until_end(period, period.start_s * 1000 - 1)
        return self._periods[period]

    def count_after(self, period: Period, position: int) -> int:
        positions = self.within(period)
        if len(positions) > MAX_PER_PERIOD:
            return len(self._until_end(period, position))
        return len(positions) - bisect_right(positions, position)

    def _until_end(self, period: Period, after: int) -> list[int]:
        positions = takewhile(lambda each: each < period.end_s * 1000, (each for each, _ in self.after(after)))
        return list(islice(positions, MAX_PER_PERIOD + 1))


def _position(at_ms: int, zone: tzinfo) -> int:
    return at_ms + offset_s(zone, at_ms // 1000) * 1000


def _after(piece: Timing, zone: tzinfo, position: int) -> Iterator[tuple[int, int]]:
    # Of the offsets around a clock change, the greatest gives the earliest instant.
    greatest_s = max(offset_s(zone, position // 1000 + days * DAY_S) for days in (-1, 1))
    for each in occurrences(piece, position - greatest_s * 1000):
        if (found := _position(each.at_ms, zone)) > position:
            yield found, each.at_ms


def _keeps_counts(olds: _Positions, news: _Positions, cutover: int) -> bool:
    """Return whether the day and the period of each calendar get as many runs as one of the calendars gives them."""
    shorter, longer = sorted((unit_in(olds.timing), unit_in(news.timing)))
    for unit in sorted({shorter, longer, Unit.DAY}):
        period = period_of(unit, cutover, 0)
        fewest, most = sorted((len(olds.within(period)), len(news.within(period))))
        total = bisect_right(olds.within(period), cutover) + news.count_after(period, cutover)
        # A job that was monthly and becomes weekly must not stay idle for the rest of its month.
        is_capped = unit <= shorter and most <= MAX_PER_PERIOD
        if total < fewest or (is_capped and total > most):
            return False
    return True


def _keeps_gap(olds: _Positions, news: _Positions, cutover: int) -> bool:
    """Return whether the runs on either side of the cutover are between half an interval and one and a half apart."""
    former_ms, first_ms = olds.last_until(cutover), news.first_after(cutover)
    if former_ms is None or first_ms is None:
        return True
    shorter_ms, longer_ms = sorted((spacing_ms(olds.timing), spacing_ms(news.timing)))
    if 2 * (first_ms - former_ms) > 3 * longer_ms:
        return olds.first_after(cutover) is None  # no former time is left to shorten the gap
    return 2 * (first_ms - former_ms) >= shorter_ms
