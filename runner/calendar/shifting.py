"""Moves an occurrence from its nominal time to a business day. See runner/planning/DESIGN.md."""

from datetime import tzinfo

from fencepost.models.shift import MAX_MOVE_DAYS
from fencepost.runner.calendar.expression import parse
from fencepost.runner.calendar.fire_times import offset_periods, offset_s
from fencepost.runner.calendar.timing import BusinessDays, Timing
from fencepost.runner.calendar.wall import DAY_S, wall_times
from fencepost.runner.schedule_spec import AnyOf, Cron


def moved_ms(timing: Timing, at_ms: int) -> int | None:
    """Return the time to which an occurrence moves; None if it finds no business day within `MAX_MOVE_DAYS`.

    The local time of day stays. An occurrence that does not move keeps its exact time.

    Raises:
        BadExpression: as `occurrences` does.
    """
    if timing.shift is None:
        return at_ms
    day = local_day(timing, at_ms)
    moved_day = _moved_day(timing.shift, day)
    if moved_day is None:
        return None
    if moved_day == day:
        return at_ms
    wall_s = moved_day * DAY_S + _intended_wall_s(timing, at_ms // 1000) % DAY_S
    return _utc_s(timing.zone, wall_s, is_last_pass=timing.policy.fold == "last") * 1000 + at_ms % 1000


def local_day(timing: Timing, at_ms: int) -> int:
    """Return the local date of a time, in days since 1970-01-01."""
    at_s = at_ms // 1000
    return (at_s + offset_s(timing.zone, at_s)) // DAY_S


def is_excluded(timing: Timing, at_ms: int) -> bool:
    """Return whether `exclude` covers a time, with or without `shift`."""
    at_s = at_ms // 1000
    exclusions = timing.exclusions if timing.shift is None else timing.shift.closed
    return exclusions.covering(at_s + offset_s(timing.zone, at_s)) is not None


def end_of_day_ms(timing: Timing, day: int) -> int:
    """Return the last millisecond of a `local_day`."""
    midnight_s = (day + 1) * DAY_S
    return _utc_s(timing.zone, midnight_s, is_last_pass=False) * 1000 - 1


def _moved_day(shift: BusinessDays, day: int) -> int | None:
    step = 1 if shift.to == "next" else -1
    remaining = shift.days
    for distance in range(MAX_MOVE_DAYS + 1):
        candidate = day + step * distance
        if shift.closed.covering(candidate * DAY_S) is not None:
            continue
        if remaining == 0:
            return candidate
        remaining -= 1
    return None


def _intended_wall_s(timing: Timing, at_s: int) -> int:
    """Return an occurrence's wall time or, if it replaces one in a DST gap, that one. The gap does not move with it."""
    wall_s = at_s + offset_s(timing.zone, at_s)
    gap_start_s = at_s + offset_s(timing.zone, at_s - 1)
    parts = timing.trigger.triggers if isinstance(timing.trigger, AnyOf) else (timing.trigger,)
    for part in parts:
        if gap_start_s < wall_s and isinstance(part, Cron):
            in_gap_s = next(wall_times(parse(part.expression), gap_start_s, wall_s), None)
            if in_gap_s is not None:
                return in_gap_s
    return wall_s


def _utc_s(zone: tzinfo, wall_s: int, *, is_last_pass: bool) -> int:
    """Convert a wall time to UTC. One in a DST gap becomes the end of the gap."""
    periods = [period for days in (-1, 0) for period in offset_periods(zone, wall_s + days * DAY_S)]
    passes = [wall_s - each.offset_s for each in periods if each.from_s <= wall_s - each.offset_s < each.to_s]
    if passes:
        return passes[-1] if is_last_pass else passes[0]
    return next(each.from_s for each in periods if wall_s < each.from_s + each.offset_s)
