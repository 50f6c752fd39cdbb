"""Decides when a stored schedule's new times take effect, and what its row must keep of the former ones.

`calendar.cutover` has the rule. This module gives it the two calendars. See DESIGN.md.
All functions raise `BadExpression` as `occurrences` does.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, tzinfo
from functools import partial
from itertools import dropwhile, islice, takewhile
from operator import ge
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.runner.calendar import Timing, next_run, timing_of
from fencepost.runner.calendar.cutover import Boundary, Side, find_cutover, is_long_interval, period_start_ms
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.calendar.periods import MAX_PER_PERIOD, Span, Unit, length_ms, period_of, unbounded, unit_of
from fencepost.runner.calendar.shifting import moved_by, moved_ms
from fencepost.runner.calendar.timing import with_times
from fencepost.runner.checkpoint.apply.schedules.first_watermark import new_past_times
from fencepost.runner.checkpoint.ops.schedule_ops import Cutover, Retiming
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.schedule_spec import (
    MAX_MOVE_MS,
    Every,
    Omission,
    ScheduleSpec,
    Splice,
    Times,
    at_times,
    counts_from_apply,
    max_lateness_ms,
    recurring_part,
)

MAX_FORMER_TIMES: Final = 12


class Displaced(NamedTuple):
    """The times that an edit ended. A further edit before `until_ms` would have replaced it, and brought them back."""

    side: Side
    until_ms: int


class Comparison(NamedTuple):
    """Where the rule puts the cutover between two calendars.

    Attributes:
        expires_ms: the next occurrence of either passes then, which may change the result.
        displaced: the times that the previous edit ended, if it has made a difference.
    """

    old: Side
    new: Side
    boundary: Boundary
    expires_ms: int
    displaced: Displaced | None = None

    def lost_until_ms(self, lost_ms: Sequence[tuple[int, int]]) -> int:
        """Return the last former occurrence, if this edit may have given their period a run in lost history; else 0."""
        former_ms, displaced = self.boundary.former_ms or 0, self.displaced
        if (
            not lost_ms
            or (remaining_ms := next(self.old.times_after(self.old.passed_ms), MAX_TIMESTAMP_MS)) > former_ms
        ):
            return 0
        doubts = [(self.new, span) for span in lost_ms]
        doubts += [(displaced.side, span) for span in lost_ms if displaced and 0 < span[0] < displaced.until_ms]
        for side, (backup_ms, restored_ms) in doubts:
            timing = side.pieces[-1]
            from_ms = max(
                period_start_ms(self.old, side, remaining_ms) - 1, backup_ms - MAX_MOVE_MS * bool(timing.shift)
            )
            passed_ms = takewhile(partial(ge, side.passed_ms), side.times_after(from_ms))
            due_ms = (moved_ms(timing, at_ms) or at_ms for at_ms in islice(passed_ms, MAX_PER_PERIOD))
            if any(backup_ms < each <= restored_ms for each in due_ms):
                return former_ms
        return 0


class Decision(NamedTuple):
    """What to store for a change of times. It has no `comparison` if it takes effect at once."""

    cutover: Cutover
    comparison: Comparison | None = None


class _Former(NamedTuple):
    """The times that a change replaces, oldest first. The last has no end."""

    times: Sequence[Times]
    side: Side
    decided_ms: int
    expires_ms: int
    displaced: Displaced | None


def decide(
    source: Schedule, row: Schedule | None, spec: ScheduleSpec, retiming: Retiming, head: Head
) -> Decision | None:
    """Return how a definition takes over from the times of `source` at `head.now_ms`; None if those have no periods.

    Args:
        row: the one that the definition continues. It is `source`, unless the definition replaces another schedule.
    """
    now_ms = head.now_ms
    former = _read_former(source, now_ms, retiming)
    if former.side.recurring is None:
        return None
    trigger, latest = recurring_part(spec.trigger), former.times[-1]
    anchor_ms = latest.anchor_ms if trigger == latest.trigger else _next_second_ms(now_ms)
    present_ms = min(listed_past_times(spec, row, head), default=now_ms + 1) - 1
    planned_ms, doubted_ms = _inherited_ms(source, now_ms) if retiming.is_replacement else (0, 0)
    if retiming.is_immediate or spec.shadow or unit_of(trigger) is None:
        until_ms = max(present_ms, source.watermark_ms)
        # An omitted time stands for its period's outstanding item, unless a new run takes the place of both.
        made_up = (each for each in source.omissions if _is_made_up(each, timing_of(spec, anchor_ms), until_ms))
        former_ms = min([until_ms, *(at_ms - 1 for at_ms in omitted_times_ms(made_up, former.side))])
        splice = Splice(_until(former.times, former_ms, now_ms), until_ms, now_ms, now_ms)
        return Decision(Cutover(retiming, splice, anchor_ms, former.expires_ms, planned_ms, doubted_ms))

    restarts = isinstance(trigger, Every) and counts_from_apply(trigger) and trigger != latest.trigger
    if isinstance(trigger, Every) and restarts:
        next_ms = next(former.side.times_after(former.side.passed_ms), MAX_TIMESTAMP_MS)
        anchor_ms = min(next_ms - trigger.interval_s * 1000, _next_second_ms(former.side.passed_ms))
    times = _times_of(spec, anchor_ms, None if row is None else row.zone_offsets, after_ms=0)
    decided_ms = present_ms if former.decided_ms == now_ms else former.decided_ms
    new = _new_side(spec, [times], former.side, now_ms, decided_ms)
    if restarts:
        boundary = Boundary(former.side.last_until(former.side.passed_ms), None, None)
        comparison = Comparison(former.side, new, boundary, former.expires_ms)
    else:
        comparison = _compare(former, new, times)
    lost_until_ms = max(comparison.lost_until_ms(retiming.lost_ms), doubted_ms)
    splice = _splice_at(comparison.boundary, former.times, now_ms)
    cutover = Cutover(retiming, splice, anchor_ms, comparison.expires_ms, planned_ms, lost_until_ms)
    return Decision(replace(cutover, keeps_left_out=source.left_out_ms is not None), comparison)


def listed_past_times(spec: ScheduleSpec, row: Schedule | None, head: Head) -> list[int]:
    """Return the new times of an `at` list that have just passed. The rule counts them as still to come."""
    return new_past_times(spec, row, head) if recurring_part(spec.trigger) == spec.trigger else []


def compare_rows(
    source: Schedule, successor: Schedule, now_ms: int, retiming: Retiming, past_ms: Sequence[int] = ()
) -> Comparison | None:
    """Return the cutover that a switch between two schedules' calendars would need; None if either has no periods.

    Args:
        past_ms: the successor's `at` times that have just passed, and that it would still run.
    """
    former = _read_former(source, now_ms, retiming)
    times = _stored_times(successor)
    decided_ms = min(past_ms) - 1 if past_ms else max(former.decided_ms, successor.watermark_ms)
    new = _new_side(successor.spec, times, former.side, now_ms, decided_ms)
    if former.side.recurring is None or unit_of(times[-1].trigger) is None:
        return None
    if past_ms:  # they pass only when they are too late to catch up
        late_ms = min(past_ms) + max_lateness_ms(successor.spec) + 1
        coming_ms = _next_passing_ms(new._replace(passed_ms=max(new.passed_ms, now_ms)))
        return _compare(former, new, times[-1])._replace(expires_ms=min(former.expires_ms, late_ms, coming_ms))
    if not _is_restarted(times[-1], now_ms):
        return _compare(former, new, times[-1])
    # Its first run is a whole interval away, which is short enough only soon after a former run.
    last_ms = former.side.last_until(former.side.passed_ms)
    next_ms, first_ms = (next(each.times_after(each.passed_ms), None) for each in (former.side, new))
    if last_ms and next_ms and first_ms and 2 * (first_ms - last_ms) > 3 * (max(next_ms - last_ms, first_ms - now_ms)):
        last_ms = next_ms
    return Comparison(former.side, new, Boundary(last_ms, None, None), former.expires_ms)


def first_time_without_wait_ms(source: Schedule, successor: Schedule, found: Comparison, now_ms: int) -> int | None:
    """Return a time after which `compare_rows` needs no wait. Between some zones, there is none."""
    at_ms = found.boundary.cutover_ms
    if _is_restarted(_stored_times(successor)[-1], now_ms):
        return at_ms
    if (withheld_ms := found.boundary.withheld_ms) in at_times(successor.spec.trigger):
        at_ms = max(at_ms, (withheld_ms or 0) + max_lateness_ms(successor.spec))  # until then, it would catch up
    later = compare_rows(source, successor, at_ms, Retiming(source.spec.full_name))
    return at_ms if later is None or later.boundary.cutover_ms <= at_ms else None


def _is_restarted(times: Times, now_ms: int) -> bool:
    return isinstance(times.trigger, Every) and counts_from_apply(times.trigger) and times.anchor_ms >= now_ms


def _next_second_ms(at_ms: int) -> int:
    return -(-at_ms // 1000) * 1000


def _times_of(spec: ScheduleSpec, anchor_ms: int, offsets: str | None, after_ms: int) -> Times:
    trigger = recurring_part(spec.trigger)
    return Times(trigger, spec.timezone, anchor_ms, after_ms, MAX_TIMESTAMP_MS, spec.dst_gap, spec.dst_fold, offsets)


def _stored_times(row: Schedule) -> list[Times]:
    splice = row.splice
    after_ms = coverage_of(row).retimed_ms if splice is None else splice.after_ms
    return [*(() if splice is None else splice.former), _times_of(row.spec, row.anchor_ms, row.zone_offsets, after_ms)]


def _read_former(source: Schedule, now_ms: int, retiming: Retiming) -> _Former:
    """Read a schedule's times, without the last edit if that has made no difference yet."""
    times = _stored_times(source)
    if retiming.since_ms is not None:
        times[0] = replace(times[0], after_ms=min(times[0].after_ms, retiming.since_ms))
    base = timing_of(source.spec, source.anchor_ms)
    decided_ms = max(now_ms, *_decided_times_ms(source, now_ms))
    # The oldest times that are known stand in for any before them.
    counted_ms = min(times[0].after_ms, coverage_of(source).created_ms, (source.left_out_ms or MAX_TIMESTAMP_MS) - 1)
    expires_ms, displaced = MAX_TIMESTAMP_MS, None
    if len(times) > 1:
        continued = replace(times[-2], until_ms=MAX_TIMESTAMP_MS)
        began_ms = continued.after_ms if times[:-2] else counted_ms
        ended = replace(continued, after_ms=max(began_ms, times[-2].until_ms))
        affected = [_side([_piece(base, each)], now_ms, decided_ms) for each in (ended, times[-1])]
        if not any(_has_passed(each) for each in affected):
            times[-2:] = [continued]
            expires_ms = _next_passing_ms(affected[-1])
        elif retiming.lost_ms:
            displaced = Displaced(affected[0], min(_next_passing_ms(Side(each.pieces, 0)) for each in affected))
    oldest = replace(times[0], after_ms=counted_ms)
    if len(times) == 1 and oldest != times[0] and is_long_interval(known := _piece(base, times[0])):
        # That keeps the counts of periods, but not a gap. It can only be measured from an occurrence that is known.
        first_ms = next(Side([known], 0).times_after(0), 0)
        decided_ms = decided_ms if retiming.is_immediate else max(decided_ms, first_ms)
    side = _side([_piece(base, each) for each in (oldest, *times[1:])], now_ms, decided_ms)
    return _Former(times, side, decided_ms, min(expires_ms, _next_passing_ms(side)), displaced)


def _has_passed(side: Side) -> bool:
    return next(side.times_after(0), MAX_TIMESTAMP_MS) <= side.passed_ms


def _decided_times_ms(row: Schedule, now_ms: int) -> Iterator[int]:
    """Yield the times up to which a schedule's occurrences are no longer open, although they may still be to come."""
    yield from (row.watermark_ms, row.move_state.calendar_from_ms, row.move_state.lost_until_ms)
    yield from row.move_state.carried  # these keep their times under any calendar
    yield row.move_state.unmoved_until_ms  # their shifted times had passed, whatever the holidays are now
    yield from (last_ms for _, last_ms in row.early_spans_ms)
    # Releases up to 0.12.0 repaired a change of times. The calendar does not show the periods that they concern.
    yield from (each.end_ms - 1 for each in row.served_periods)
    for each in row.omissions:
        if each.at_ms >= max(now_ms, row.spec.start_ms or 0):
            yield _span_of(each, UTC).end_ms - each.utc_offset_s * 1000 - 1


def omitted_times_ms(omissions: Iterable[Omission], side: Side) -> Iterator[int]:
    """Yield the past times of a schedule's calendar that it never had, because an older release left their periods out."""
    for each in omissions:
        if side.last_until(each.at_ms) != each.at_ms:  # otherwise only `start` removes it
            span = _span_of(each, side.pieces[-1].zone)
            at_ms = next(side.times_after(span.start_ms - 1), MAX_TIMESTAMP_MS)
            if span.covers(at_ms) and at_ms <= side.passed_ms:
                yield at_ms


def _is_made_up(omission: Omission, timing: Timing, after_ms: int) -> bool:
    span = _span_of(omission, timing.zone)
    coming = next_run(timing, max(after_ms, span.start_ms - 1))
    return coming is not None and span.covers(coming.at_ms)


def _span_of(omission: Omission, zone: tzinfo) -> Span:
    return period_of(Unit[omission.per.upper()], omission.at_ms, omission.utc_offset_s).span_in(zone)


def _inherited_ms(source: Schedule, now_ms: int) -> tuple[int, int]:
    """Return the coming times up to which a replaced schedule has planned, and must still skip as `restored`; or 0."""
    until_ms = max([source.watermark_ms, *(each.until_ms - 1 for each in source.served_periods)])
    lost_ms = source.move_state.lost_until_ms
    return until_ms if until_ms > now_ms else 0, lost_ms if lost_ms > max(until_ms, now_ms) else 0


def _piece(base: Timing, times: Times) -> Timing:
    end_ms = None if times.until_ms == MAX_TIMESTAMP_MS else times.until_ms
    return replace(with_times(base, times), exclusions=NO_EXCLUSIONS, start_ms=times.after_ms + 1, end_ms=end_ms)


def _side(pieces: Sequence[Timing], now_ms: int, decided_ms: int) -> Side:
    """Under `shift`, an occurrence has passed once its scheduled or its shifted time has."""
    return Side(pieces, max([decided_ms, *(at_ms for each in pieces for at_ms in moved_by(each, now_ms, now_ms))]))


def _new_side(spec: ScheduleSpec, times: Sequence[Times], old: Side, now_ms: int, decided_ms: int) -> Side:
    """Return a calendar as if it had applied for as long as the old one."""
    base = timing_of(spec, 0)
    oldest, *later = (_piece(base, each) for each in times)
    if isinstance(oldest.trigger, Every) and oldest.trigger.origin_ms:
        # Its times before the origin cannot run, so the former ones stay in their place.
        decided_ms = max(decided_ms, oldest.trigger.origin_ms - 1)
    oldest = replace(unbounded(oldest), start_ms=old.pieces[0].start_ms, end_ms=oldest.end_ms)
    return _side([oldest, *later], now_ms, decided_ms)


def _compare(former: _Former, new: Side, times: Times) -> Comparison:
    boundary = find_cutover(former.side, new)
    if isinstance(times.trigger, Every) and (boundary.withheld_ms or 0) < (times.trigger.origin_ms or 0):
        boundary = boundary._replace(withheld_ms=None)
    return Comparison(former.side, new, boundary, min(former.expires_ms, _next_passing_ms(new)), former.displaced)


def _next_passing_ms(side: Side) -> int:
    at_ms = next(side.times_after(side.passed_ms), None)
    return MAX_TIMESTAMP_MS if at_ms is None else min(at_ms, moved_ms(side.pieces[-1], at_ms) or at_ms)


def _splice_at(boundary: Boundary, former: Sequence[Times], now_ms: int) -> Splice:
    former_ms, withheld_ms, first_ms = boundary
    after_ms = until_ms = max(former_ms or 0, min(now_ms, (first_ms or MAX_TIMESTAMP_MS) - 1))
    if withheld_ms is not None and withheld_ms > until_ms:
        # An update of tzdata can move both occurrences a little.
        after_ms = withheld_ms if first_ms is None else (withheld_ms + first_ms) // 2
    return Splice(_until(former, until_ms, now_ms), after_ms, now_ms, max(now_ms, boundary.cutover_ms))


def _until(former: Sequence[Times], until_ms: int, now_ms: int) -> tuple[Times, ...]:
    """End the former times, and forget those whose periods are over. The last returns if this edit is replaced."""

    def is_over(times: Times) -> bool:
        return times.until_ms + MAX_MOVE_MS + length_ms(unit_of(times.trigger) or Unit.DAY) < now_ms

    *earlier, last = (replace(each, until_ms=min(each.until_ms, until_ms)) for each in former)
    kept = [each for each in dropwhile(is_over, earlier) if each.after_ms < each.until_ms]
    return (*kept, last)[-MAX_FORMER_TIMES:]
