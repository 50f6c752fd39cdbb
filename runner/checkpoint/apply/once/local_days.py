"""Finds the local date of a time from stored UTC offsets, because the state machine has no tzdata.

A run's first claim fixes the offset that its job receives (`owner.local_times`), and the permit uses that. This module
serves until then, and for occurrences that are never claimed. It marks each date that a claim could contradict,
except at the end of a DST gap at midnight, where the permit corrects it.
"""

from bisect import bisect_right
from collections.abc import Iterator
from datetime import date
from functools import lru_cache
from typing import NamedTuple

from msgspec import json

from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import RETIMED, coverage_of
from fencepost.runner.checkpoint.states.once import named_ms
from fencepost.runner.checkpoint.states.zone_history import ZonePeriod, current_period, former_periods
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.local_dates import local_date
from fencepost.runner.schedule_spec import After


class LocalDay(NamedTuple):
    """A local date. It is a guess if its zone's offsets are not stored, or if either of two zones may apply."""

    day: date
    is_guess: bool = False


class _Pin(NamedTuple):
    """The JSON of `calendar.pinned_zone.Pin`. Each period is a Unix second, and the offset from then on."""

    zone: str
    periods: tuple[tuple[int, int], ...]
    until_s: int


def due_ms(run: Run) -> int:
    """Return the time whose local date a run's job receives."""
    if run.scheduled_for_ms is not None:
        return run.scheduled_for_ms
    return named_ms(run) or run.created_ms


def day_of_run(commit: Commit, run: Run) -> LocalDay:
    if run.utc_offset_s is not None:
        return LocalDay(local_date(due_ms(run), run.utc_offset_s))
    return day_at(commit, commit.cache.schedule_of(run), due_ms(run), is_manual=run.scheduled_for_ms is None)


def day_at(commit: Commit, schedule: Schedule, at_ms: int, *, is_manual: bool = False) -> LocalDay:
    """Return the local date of a schedule's occurrence, or of a manual run, at a time."""
    # An occurrence at the very time of an edit is planned before it, whereas a manual run follows it.
    since_ms = at_ms + 1 if is_manual else at_ms
    spec = schedule.spec
    if since_ms > coverage_of(schedule).retimed_ms and not isinstance(spec.trigger, After):
        return _day_in_zone(spec.timezone, schedule.zone_offsets, at_ms)  # the usual case, which needs no query
    return _day_in_history(commit, schedule, at_ms, since_ms, set())


def offset_of_left_out_s(commit: Commit, schedule: Schedule, skip: SkipRange) -> int | None:
    """Return the UTC offset of a time that a retiming left out; None for any other skip, or if that is not stored.

    Only the calendar that followed the edit has that time, so its zone applies, although the time precedes the edit.
    """
    edited_ms = events.time_at_or_before(commit.tables, skip.line_revision) if skip.reason == RETIMED else None
    if edited_ms is None:
        return None
    periods = [*former_periods(schedule), current_period(schedule, None, MAX_TIMESTAMP_MS)]
    period = next(each for each in periods if each.until_ms > edited_ms)
    if period.timezone is None:
        return None
    offset_s, is_pinned = _offset_in_zone(period.timezone, _offsets_of(schedule, period), skip.first_ms)
    return offset_s if is_pinned else None


def offsets_since_s(root: Schedule, since_ms: int, at_ms: int) -> Iterator[int]:
    """Yield the stored UTC offset of a time in each zone that a schedule has had since another, oldest first."""
    for period in (*former_periods(root), current_period(root, None, MAX_TIMESTAMP_MS)):
        if period.until_ms >= since_ms and period.timezone is not None:
            offset_s, is_pinned = _offset_in_zone(period.timezone, _offsets_of(root, period), at_ms)
            if is_pinned:
                yield offset_s


def is_pin_of(zone: str, offsets: str | None) -> bool:
    """Return whether a schedule's stored UTC offsets are those of a zone."""
    pin = None if offsets is None else _decode_pin(offsets)
    return pin is not None and pin.zone == zone


def _day_in_history(commit: Commit, schedule: Schedule, at_ms: int, since_ms: int, visited: set[str]) -> LocalDay:
    """Use the definition that was in force at the time. A backfill may use a later one, so they must all agree."""
    visited.add(schedule.schedule_id)
    periods = [each for each in former_periods(schedule) if each.until_ms >= since_ms]
    periods.append(current_period(schedule, coverage.upstream_of(commit.tables, schedule), MAX_TIMESTAMP_MS))
    # Former dependencies can form a cycle, and many can lead to one schedule.
    found = [
        day
        for period in periods
        if period.upstream_id not in visited
        and (day := _day_in_period(commit, schedule, period, at_ms, since_ms, visited)) is not None
    ]
    if not found:
        return LocalDay(local_date(at_ms, 0), is_guess=True)
    first = found[0]
    return LocalDay(first.day, any(each.is_guess or each.day != first.day for each in found))


def _day_in_period(
    commit: Commit, schedule: Schedule, period: ZonePeriod, at_ms: int, since_ms: int, visited: set[str]
) -> LocalDay | None:
    if period.timezone is not None:
        return _day_in_zone(period.timezone, _offsets_of(schedule, period), at_ms)
    upstream = None if period.upstream_id is None else commit.cache.schedule(period.upstream_id)
    if upstream is None:
        return None
    record = queries.run_or_skip_at(commit.tables, upstream.schedule_id, at_ms)
    if isinstance(record, Run) and record.utc_offset_s is not None:
        return LocalDay(local_date(at_ms, record.utc_offset_s))
    return _day_in_history(commit, upstream, at_ms, since_ms, visited)


def _offsets_of(schedule: Schedule, period: ZonePeriod) -> str | None:
    is_current_zone = period.timezone == schedule.spec.timezone
    return (schedule.zone_offsets if is_current_zone else None) or period.offsets


@lru_cache(maxsize=256)  # the schedules of a burst share their zone and time
def _day_in_zone(zone: str, offsets: str | None, at_ms: int) -> LocalDay:
    offset_s, is_pinned = _offset_in_zone(zone, offsets, at_ms)
    return LocalDay(local_date(at_ms, offset_s), is_guess=not is_pinned)


def _offset_in_zone(zone: str, offsets: str | None, at_ms: int) -> tuple[int, bool]:
    """Return the likeliest UTC offset in seconds, and whether the stored offsets decide it."""
    if zone == "UTC":
        return 0, True
    pin = None if offsets is None else _decode_pin(offsets)
    if pin is None or pin.zone != zone:
        return 0, False
    at_s = at_ms // 1000
    index = bisect_right(pin.periods, at_s, lo=1, key=lambda period: period[0]) - 1
    is_pinned = pin.periods[0][0] <= at_s < pin.until_s
    return pin.periods[index][1], is_pinned


@lru_cache(maxsize=1_024)
def _decode_pin(offsets: str) -> _Pin | None:
    try:
        pin = json.decode(offsets, type=_Pin)
    except ValueError:
        return None  # `PinZone` stores any text
    return pin if pin.periods else None
