"""Compares a schedule's records with its calendar, which the state machine cannot do: it never evaluates a calendar."""

import sqlite3
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from fencepost.runner.calendar import Timing, next_occurrence, occurrences
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.calendar.periods import Unit, period_in, period_of, times_within, unit_of
from fencepost.runner.calendar.tally import unmerged_tallies
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.resolution_ops import SkipCut
from fencepost.runner.checkpoint.ops.schedule_ops import SkipSlice
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import coverage_of, is_reproducible
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules.coverage import recorded_times
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.ids import MAX_TIMESTAMP_MS, MIN_TIMESTAMP_MS
from fencepost.runner.owner.local_times import occurrence_offset_s
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.schedule_spec import After

STEP: Final = 20
"""Calendar lookups between which the event loop gets a turn."""


def reproducible_slices(
    schedule: Schedule, skips: Iterable[SkipRange], first_ms: int, last_ms: int
) -> Sliced[tuple[SkipSlice, ...]]:
    """List the times from `first_ms` to `last_ms` in each skip range that the current calendar reproduces.

    Stops beyond `MAX_WAITING` times, and yields to the event loop regularly.
    """
    timing, found, limit = _unbounded_timing(schedule), list[SkipSlice](), MAX_WAITING + 1
    for skip in skips:
        if is_reproducible(schedule, skip) and _next_ms(timing, skip.first_ms - 1) == skip.first_ms:
            within = replace(timing, end_ms=min(last_ms, skip.last_ms))
            inside: list[int] = []
            for each in islice(occurrences(within, max(first_ms, skip.first_ms) - 1), limit):
                inside.append(each.at_ms)
                if len(inside) % STEP == 0:
                    yield
            if inside and (sliced := (yield from _locate_slice(timing, skip, tuple(inside)))) is not None:
                found.append(sliced)
                limit -= len(inside)
        yield
    return tuple(found)


def _locate_slice(timing: Timing, skip: SkipRange, inside: tuple[int, ...]) -> Sliced[SkipSlice | None]:
    """Locate the times `inside` within a skip range; return None if the calendar does not reproduce the range."""
    offset, previous_ms = yield from _count_occurrences(timing, skip.first_ms - 1, inside[0] - 1)
    later, last_ms = yield from _count_occurrences(timing, inside[-1], skip.last_ms)
    if (offset + len(inside) + later, last_ms or inside[-1]) != (skip.count, skip.last_ms):
        return None
    return SkipSlice(skip.first_ms, offset, previous_ms, inside, _next_ms(timing, inside[-1]))


def locate_cut(schedule: Schedule, skip: SkipRange, first_ms: int, last_ms: int) -> Sliced[SkipCut | None]:
    """Locate a span's occurrences within a skip range, however many they are.

    Returns None if there are none, or if the calendar does not reproduce the range.
    """
    timing = _unbounded_timing(schedule)
    if not is_reproducible(schedule, skip) or _next_ms(timing, skip.first_ms - 1) != skip.first_ms:
        return None
    after_ms, until_ms = max(first_ms, skip.first_ms) - 1, min(last_ms, skip.last_ms)
    offset, previous_ms = yield from _count_occurrences(timing, skip.first_ms - 1, after_ms)
    count, inside_last_ms = yield from _count_occurrences(timing, after_ms, until_ms)
    later, final_ms = yield from _count_occurrences(timing, until_ms, skip.last_ms)
    inside_first_ms = _next_ms(timing, after_ms)
    if inside_first_ms is None or inside_last_ms is None:
        return None
    if (offset + count + later, final_ms or inside_last_ms) != (skip.count, skip.last_ms):
        return None
    next_ms = _next_ms(timing, inside_last_ms)
    return SkipCut(skip.first_ms, offset, previous_ms, inside_first_ms, inside_last_ms, count, next_ms)


def shifted_occurrences(db: sqlite3.Connection, schedule: Schedule, planned: Sequence[int]) -> frozenset[int]:
    """Return the unrecorded times in `planned` that lie next to a run or skip at a time outside the calendar.

    Such a record is the same period under an earlier trigger or other time zone data. For a schedule that recurs by
    dates, that record may also follow its creation, or have been pruned.
    """
    if not planned or isinstance(schedule.spec.trigger, After):
        return frozenset()
    timing, found = _unbounded_timing(schedule), set[int]()
    if (unit := unit_of(schedule.spec.trigger)) is not None and unit >= Unit.DAY:
        found |= _find_in_first_period(db, schedule, timing, unit, planned)
        found |= _find_in_pruned_period(schedule, timing, unit, planned)
    before_ms = _newest_recorded_ms(db, schedule, MIN_TIMESTAMP_MS, planned[0] - 1)
    is_adjacent = before_ms is not None and _next_ms(timing, before_ms - 1) == planned[0]
    first_ms = MIN_TIMESTAMP_MS if is_adjacent else planned[0]
    edges = [first_ms, *planned, _next_ms(timing, planned[-1]) or MAX_TIMESTAMP_MS]
    for previous_ms, at_ms, next_ms in zip(edges, planned, edges[2:], strict=False):
        if queries.run_or_skip_at(db, schedule.schedule_id, at_ms) is None:
            since_ms, until_ms = _definition_period(schedule, at_ms)
            if (
                _newest_recorded_ms(db, schedule, max(previous_ms, since_ms) + 1, min(next_ms - 1, until_ms))
                is not None
            ):
                found.add(at_ms)
    return frozenset(found)


def _find_in_first_period(
    db: sqlite3.Connection, schedule: Schedule, timing: Timing, unit: Unit, planned: Sequence[int]
) -> set[int]:
    """Return the times before a schedule's creation that share a local period with its first, retimed occurrence.

    A monthly job that was created on the 21st has run on the 27th. If it moves to the 5th, that month's 5th is one.
    """
    created_ms, retimed_ms, _ = coverage_of(schedule)
    if planned[0] > created_ms:
        return set()
    recorded_ms = recorded_times(db, schedule.schedule_id, (created_ms + 1, retimed_ms), 1, newest=False)
    first_ms = min(recorded_ms, default=None)
    offset_s = None if first_ms is None else occurrence_offset_s(db, schedule, first_ms)
    if first_ms is None or offset_s is None:
        return set()
    period = period_of(unit, first_ms, offset_s)
    if first_ms in (times_within(replace(timing, splice=None), period.span_in(timing.zone)) or ()):
        return set()  # it is still one of that period's times, so it stands for no other
    return {at_ms for at_ms in planned if at_ms <= created_ms and period_in(unit, at_ms, timing.zone) >= period}


def _find_in_pruned_period(schedule: Schedule, timing: Timing, unit: Unit, planned: Sequence[int]) -> set[int]:
    """Return the times between a pause and a retiming whose local period has pruned history from before that pause."""
    created_ms, retimed_ms, served_until_ms = coverage_of(schedule)
    lost_ms = min(schedule.pruned_before_ms or 0, served_until_ms)
    if lost_ms <= created_ms:
        return set()
    period_end_ms = period_in(unit, lost_ms, timing.zone).span_in(timing.zone).end_ms
    return {at_ms for at_ms in planned if served_until_ms < at_ms <= retimed_ms and at_ms < period_end_ms}


def _definition_period(schedule: Schedule, at_ms: int) -> tuple[int, int]:
    """Return the (exclusive, inclusive) bounds within which to look for a shifted record of the occurrence `at_ms`.

    After the last retiming, that is all time since it. Otherwise it is all time up to the schedule's creation or that
    retiming, whichever is the first at or after `at_ms`.
    """
    created_ms, retimed_ms, _ = coverage_of(schedule)
    if at_ms > retimed_ms:
        return retimed_ms, MAX_TIMESTAMP_MS
    return MIN_TIMESTAMP_MS, created_ms if at_ms <= created_ms else retimed_ms


def _newest_recorded_ms(db: sqlite3.Connection, schedule: Schedule, first_ms: int, last_ms: int) -> int | None:
    """Return the latest scheduled time in the range that has a recorded run or skip, or None."""
    return max(recorded_times(db, schedule.schedule_id, (first_ms, last_ms), 1, newest=True), default=None)


def _unbounded_timing(schedule: Schedule) -> Timing:
    """Return the calendar without exclusions and bounds: editing those moves no occurrence."""
    timing = whole_timing(schedule)
    return replace(timing, exclusions=NO_EXCLUSIONS, start_ms=None, end_ms=None)


def _next_ms(timing: Timing, after_ms: int) -> int | None:
    """Return the time of the next occurrence, even a skipped one, or None."""
    found = next_occurrence(timing, after_ms)
    return None if found is None else found.at_ms


def _count_occurrences(timing: Timing, after_ms: int, until_ms: int) -> Sliced[tuple[int, int | None]]:
    """Return the number of occurrences in `(after_ms, until_ms]`, and the last of them."""
    count, last_ms = 0, None
    for n, each in enumerate(unmerged_tallies(timing, after_ms, until_ms) if after_ms < until_ms else (), 1):
        count, last_ms = count + each.count, each.last_ms
        if n % STEP == 0:
            yield
    return count, last_ms
