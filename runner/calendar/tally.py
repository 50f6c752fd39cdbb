"""Counts occurrences over long intervals without enumerating them."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import tzinfo
from itertools import chain, pairwise, takewhile

from fencepost.runner.calendar.cron.expression import Expression, parse
from fencepost.runner.calendar.cron.fire_times import FIRST_S, LAST_S, OffsetPeriod, offset_periods, steady_offset_s
from fencepost.runner.calendar.cron.wall import DAY_S, count_wall_times
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS, Exclusions
from fencepost.runner.calendar.timing import Skip, Timing, is_spliced_after, occurrences, pieces
from fencepost.runner.schedule_spec import AnyOf, Cron, Every


@dataclass(frozen=True, slots=True)
class Tally:
    """An inclusive range of consecutive occurrences with the same skip reason."""

    first_ms: int
    last_ms: int
    count: int
    skipped: Skip | None


def tallies(timing: Timing, after_ms: int, until_ms: int) -> Iterator[Tally]:
    """Count the occurrences in `(after_ms, until_ms]`, yielding one range per stretch with the same skip reason.

    Raises:
        BadExpression: see `occurrences`.
    """
    last: Tally | None = None
    for each in unmerged_tallies(timing, after_ms, until_ms):
        if last is not None and last.skipped == each.skipped:
            last = replace(last, last_ms=each.last_ms, count=last.count + each.count)
        else:
            if last is not None:
                yield last
            last = each
    if last is not None:
        yield last


def unmerged_tallies(timing: Timing, after_ms: int, until_ms: int) -> Iterator[Tally]:
    """Count the occurrences in `(after_ms, until_ms]` in short ascending ranges, so that a caller can stop early.

    A range covers at most a day, except for `every` without exclusions. Occurrences of multiple triggers, and of
    fixed-time jobs near a clock change, are yielded one by one.
    """
    if is_spliced_after(timing, after_ms) and not isinstance(timing.trigger, AnyOf):
        return chain.from_iterable(_plain_tallies(each, after_ms, until_ms) for each in pieces(timing, after_ms))
    return _plain_tallies(timing, after_ms, until_ms)


def _plain_tallies(timing: Timing, after_ms: int, until_ms: int) -> Iterator[Tally]:
    tz, trigger = timing.zone, timing.trigger
    after_ms = after_ms if timing.start_ms is None else max(after_ms, timing.start_ms - 1)
    until_ms = until_ms if timing.end_ms is None else min(until_ms, timing.end_ms)
    match trigger:
        case Cron(expression=text):
            expression = parse(text)
            for period in _daily_periods(tz, after_ms, until_ms):
                for part, is_affected in ((period, False),) if expression.wildcard else _split_near_changes(tz, period):
                    if is_affected:
                        yield from _single_tallies(timing, part.from_s * 1000 - 1, part.to_s * 1000 - 1)
                    else:
                        yield from _count_cron(expression, timing.exclusions, part)
        case Every(interval_s=interval_s) if timing.exclusions == NO_EXCLUSIONS:
            anchor_ms = trigger.counts_from_ms(timing.anchor_ms)
            yield from _count_interval(interval_s * 1000, anchor_ms, after_ms + 1, min(until_ms + 1, LAST_S * 1000))
        case Every(interval_s=interval_s):
            anchor_ms = trigger.counts_from_ms(timing.anchor_ms)
            for period in _daily_periods(tz, after_ms - 1_000, until_ms):  # an anchor need not be a whole second
                for from_s, to_s, skipped in _split_at_exclusions(timing.exclusions, period):
                    from_ms, to_ms = max(from_s * 1000, after_ms + 1), min(to_s * 1000, until_ms + 1)
                    for each in _count_interval(interval_s * 1000, anchor_ms, from_ms, to_ms):
                        yield replace(each, skipped=skipped)
        case _:
            yield from _single_tallies(timing, after_ms, until_ms)


def _daily_periods(tz: tzinfo, after_ms: int, until_ms: int) -> Iterator[OffsetPeriod]:
    """Split `(after_ms, until_ms]` into periods of constant offset, each at most a day long."""
    from_s, to_s = max(after_ms // 1000 + 1, FIRST_S), min(until_ms // 1000 + 1, LAST_S)
    while from_s < to_s:
        for each in offset_periods(tz, from_s):
            if each.from_s < min(each.to_s, to_s):
                yield replace(each, to_s=min(each.to_s, to_s))
            from_s = each.to_s


def _split_near_changes(tz: tzinfo, period: OffsetPeriod) -> Iterator[tuple[OffsetPeriod, bool]]:
    """Split a period of at most a day, flagging the parts that a clock change can affect.

    A change affects only times that are no further from it than the size of the shift.
    """
    if steady_offset_s(tz, period.from_s // DAY_S) is not None:
        yield period, False
        return
    from_s = period.from_s
    for days in (-1, 0, 1):
        for before, after in pairwise(offset_periods(tz, period.from_s + days * DAY_S)):
            moved_s = abs(after.offset_s - before.offset_s)
            affected_s = max(from_s, min(after.from_s - moved_s, period.to_s))
            end_s = max(affected_s, min(after.from_s + moved_s + 1, period.to_s))
            yield replace(period, from_s=from_s, to_s=affected_s), False
            yield replace(period, from_s=affected_s, to_s=end_s), True
            from_s = end_s
    yield replace(period, from_s=from_s), False


def _split_at_exclusions(exclusions: Exclusions, period: OffsetPeriod) -> Iterator[tuple[int, int, Skip | None]]:
    """Split a period at exclusion boundaries into half-open UTC intervals with their skip reasons."""
    from_s = period.from_s
    while from_s < period.to_s:
        wall_s = from_s + period.offset_s
        interval = exclusions.covering(wall_s)
        end_s = interval[1] if interval is not None else exclusions.next_excluded_s(wall_s)
        to_s = period.to_s if end_s is None else min(end_s - period.offset_s, period.to_s)
        yield from_s, to_s, None if interval is None else "excluded"
        from_s = to_s


def _count_cron(expression: Expression, exclusions: Exclusions, period: OffsetPeriod) -> Iterator[Tally]:
    """Yield tallies of the cron matches in one UTC offset period, split at exclusion boundaries."""
    for from_s, to_s, skipped in _split_at_exclusions(exclusions, period):
        found = count_wall_times(expression, from_s + period.offset_s, to_s + period.offset_s)
        if found is not None:
            count, first_s, last_s = found
            yield Tally((first_s - period.offset_s) * 1000, (last_s - period.offset_s) * 1000, count, skipped)


def _count_interval(interval_ms: int, anchor_ms: int, from_ms: int, to_ms: int) -> Iterator[Tally]:
    """Yield the occurrences in `[from_ms, to_ms)` as one range, if any. The anchor itself is not an occurrence."""
    first = max(1, -((anchor_ms - from_ms) // interval_ms))
    last = (to_ms - 1 - anchor_ms) // interval_ms
    if first <= last:
        yield Tally(anchor_ms + first * interval_ms, anchor_ms + last * interval_ms, last - first + 1, None)


def _single_tallies(timing: Timing, after_ms: int, until_ms: int) -> Iterator[Tally]:
    """Yield a tally of one for each occurrence in `(after_ms, until_ms]`, skipped ones included."""
    if until_ms <= after_ms:
        return
    for each in takewhile(lambda each: each.at_ms <= until_ms, occurrences(timing, after_ms)):
        yield Tally(each.at_ms, each.at_ms, 1, each.skipped)
