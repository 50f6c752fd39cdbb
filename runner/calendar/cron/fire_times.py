"""Converts matching wall times to UTC across clock changes, following Debian cron's rules.

Time is split into periods of constant UTC offset. Comparing a period's first wall time with the highest wall time
reached before it reveals a gap (the clock moved forward) or a fold (it moved back).
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, tzinfo
from functools import lru_cache
from typing import Final, Literal

from fencepost.runner.calendar.cron.expression import Expression
from fencepost.runner.calendar.cron.wall import DAY_S, SEARCH_DAYS, next_matching_day, wall_times
from fencepost.runner.calendar.dst import DEFAULT_DST_POLICY, DstPolicy

# A jump of three hours or more is a clock correction rather than DST, and its skipped times never run.
CORRECTION_S: Final = 3 * 3600
HORIZON_S: Final = (SEARCH_DAYS + 3) * DAY_S  # the search horizon, with a margin of one day before and two after
FIRST_S: Final = -62_000_000_000  # in the year 5: a day and an offset can be subtracted safely
LAST_S: Final = 253_300_000_000  # in the year 9996


@dataclass(frozen=True, slots=True)
class OffsetPeriod:
    """A UTC interval `[from_s, to_s)` in which local time is UTC + `offset_s`."""

    from_s: int
    to_s: int
    offset_s: int


@dataclass(frozen=True, slots=True)
class FireTime:
    """A time at which a cron expression fires.

    Attributes:
        replaces_gap: it replaces wall times that fell in a DST gap.
        skipped: the policy skips those wall times; `at_s` is then the end of the gap.
    """

    at_s: int
    replaces_gap: bool = False
    skipped: Literal["dst_gap"] | None = None


def cron_fire_times(
    expression: Expression, zone: tzinfo, after_s: int, policy: DstPolicy = DEFAULT_DST_POLICY
) -> Iterator[FireTime]:
    """Yield the fire times after `after_s`, strictly ascending.

    Stops near the year 9996, or after 48 years without a match. That bounds the work per result, even for an expression
    that always falls in a DST gap (`* 2 31 3 */7` in Berlin).
    """
    # Far from a clock change, each wall time is exactly one instant, and they have the same order.
    last_s = LAST_S - 3 * DAY_S
    if FIRST_S < after_s < last_s and (offset := steady_offset_s(zone, after_s // DAY_S)) is not None:
        for wall_s in wall_times(expression, after_s + offset + 1, last_s):
            if (offset := steady_offset_s(zone, wall_s // DAY_S)) is None:
                break
            after_s = wall_s - offset
            yield FireTime(after_s)
    yield from fire_times_by_period(expression, zone, after_s, policy)


def fire_times_by_period(expression: Expression, zone: tzinfo, after_s: int, policy: DstPolicy) -> Iterator[FireTime]:
    """Yield the same as `cron_fire_times`, by a slower method that is also right at clock changes."""
    # Start a day early: any gap or fold that affects `after_s` began within a day of it.
    cursor_s = max(after_s, FIRST_S) - DAY_S
    reached_s: int | None = None
    until_s = cursor_s + HORIZON_S
    last_pass = policy.fold == "last" and not expression.wildcard
    while cursor_s < min(until_s, LAST_S):
        day = next_matching_day(expression, (cursor_s + offset_s(zone, cursor_s)) // DAY_S - 1)
        if day is None:
            return
        if day * DAY_S - 2 * DAY_S > cursor_s:
            cursor_s, reached_s = day * DAY_S - 2 * DAY_S, None
        # A change exactly at the end of these 24 hours belongs to the next, with the matches that follow it.
        today = tuple(each for each in offset_periods(zone, cursor_s) if each.from_s < each.to_s)
        # A repeated wall time recurs within a day.
        ahead = today + offset_periods(zone, cursor_s + DAY_S) if last_pass else ()
        for index, period in enumerate(today, start=1):
            found = _fire_times_in(expression, policy, period, reached_s, max(after_s + 1, period.from_s))
            for fire_time in found:
                if last_pass and _repeats_later(fire_time, period, ahead[index:]):
                    continue
                until_s = fire_time.at_s + HORIZON_S
                yield fire_time
            end_s = period.to_s + period.offset_s
            reached_s = end_s if reached_s is None else max(reached_s, end_s)
        cursor_s += DAY_S


def offset_s(zone: tzinfo, at_s: int) -> int:
    """Return the zone's UTC offset at a time."""
    offset = datetime.fromtimestamp(at_s, zone).utcoffset()
    assert offset is not None, "a zone with rules always has an offset"
    return offset.days * DAY_S + offset.seconds


@lru_cache(maxsize=4096)
def steady_offset_s(zone: tzinfo, day: int) -> int | None:
    """Return the UTC offset on a day, counted from 1970; None if it changes then, or within two days on either side."""
    offsets_s = {offset_s(zone, each * DAY_S) for each in range(day - 2, day + 4)}
    return offsets_s.pop() if len(offsets_s) == 1 else None


def offset_periods(zone: tzinfo, from_s: int) -> tuple[OffsetPeriod, ...]:
    """Split the 24 hours from `from_s` at an offset change, if any. No zone has two changes within a day."""
    to_s = from_s + DAY_S
    before_s, after_s = offset_s(zone, from_s), offset_s(zone, to_s)
    if before_s == after_s:
        return (OffsetPeriod(from_s, to_s, before_s),)
    low_s, high_s = from_s, to_s  # offset is `before_s` at low, something else at high
    while high_s - low_s > 1:
        middle_s = (low_s + high_s) // 2
        if offset_s(zone, middle_s) == before_s:
            low_s = middle_s
        else:
            high_s = middle_s
    return (OffsetPeriod(from_s, high_s, before_s), OffsetPeriod(high_s, to_s, after_s))


def _fire_times_in(
    expression: Expression, policy: DstPolicy, period: OffsetPeriod, reached_s: int | None, since_s: int
) -> Iterator[FireTime]:
    """Yield the cron matches from `since_s` in a period of constant UTC offset, applying the DST policy.

    `reached_s` is the highest local time before the period, which reveals a gap or fold at its start.
    """
    start_s, end_s = period.from_s + period.offset_s, period.to_s + period.offset_s
    replacement: FireTime | None = None
    if not expression.wildcard and reached_s is not None:
        replacement = _gap_replacement(expression, policy, period, reached_s)
        if replacement is not None and period.from_s >= since_s:
            yield replacement
        if policy.fold == "first":
            start_s = max(start_s, reached_s)  # repeated wall times ran on their first pass
    for wall_s in wall_times(expression, max(start_s, since_s + period.offset_s), end_s):
        at_s = wall_s - period.offset_s
        if replacement is None or at_s != replacement.at_s:
            yield FireTime(at_s)


def _gap_replacement(
    expression: Expression, policy: DstPolicy, period: OffsetPeriod, reached_s: int
) -> FireTime | None:
    """Return the one fire time that stands in for cron matches in a DST gap just before the period, or None.

    It falls at the period's start, and runs or is marked skipped according to the policy. There is none for a gap
    of `CORRECTION_S` or more, or if a skip would coincide with a regular match.
    """
    start_s = period.from_s + period.offset_s
    if not 0 < start_s - reached_s < CORRECTION_S or next(wall_times(expression, reached_s, start_s), None) is None:
        return None
    if policy.gap == "next":
        return FireTime(period.from_s, replaces_gap=True)
    # If the time right after the gap matches too, it runs: there is only one occurrence per UTC time.
    planned_anyway = next(wall_times(expression, start_s, start_s + 1), None) is not None
    return None if planned_anyway else FireTime(period.from_s, skipped="dst_gap")


def _repeats_later(fire_time: FireTime, period: OffsetPeriod, later: tuple[OffsetPeriod, ...]) -> bool:
    """Return whether the instant's local time occurs again in a later period, after clocks are set back."""
    wall_s = fire_time.at_s + period.offset_s
    return any(each.from_s + each.offset_s <= wall_s < each.to_s + each.offset_s for each in later)
