"""Moves an occurrence from its nominal time to a business day. See runner/planning/DESIGN.md."""

import math
from bisect import bisect_right
from datetime import tzinfo
from functools import lru_cache
from itertools import accumulate, takewhile

from fencepost.models.shift import MAX_MOVE_DAYS
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.fire_times import offset_periods, offset_s, steady_offset_s
from fencepost.runner.calendar.cron.wall import DAY_S, wall_times
from fencepost.runner.calendar.exclusions import Exclusions
from fencepost.runner.calendar.timing import BusinessDays, Timing, occurrences
from fencepost.runner.schedule_spec import MAX_MOVE_MS, AnyOf, At, Cron, Every, TriggerSpec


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
    timing = timing.in_force(at_ms)
    wall_s = moved_day * DAY_S + _intended_wall_s(timing, at_ms // 1000) % DAY_S
    return _utc_s(timing.zone, wall_s, is_last_pass=timing.policy.fold == "last") * 1000 + at_ms % 1000


def is_at_most_daily(part: TriggerSpec) -> bool:
    """Return whether a single trigger has times, and few enough of them for `shift` to place each."""
    if isinstance(part, Cron):
        expression = parse(part.expression)
        return not expression.wildcard and len(expression.minutes_of_day) == len(expression.seconds) == 1
    return isinstance(part, At) or (isinstance(part, Every) and part.interval_s % DAY_S == 0)


def moved_by(timing: Timing, after_ms: int, due_ms: int) -> list[int]:
    """Return the nominal times after `after_ms` that move back to `due_ms` or earlier."""
    if timing.shift is None or timing.shift.to == "next":
        return []
    found_ms = []
    for each in takewhile(lambda each: each.at_ms <= due_ms + MAX_MOVE_MS, occurrences(timing, after_ms)):
        to_ms = moved_ms(timing, each.at_ms)
        if (to_ms or each.at_ms) <= due_ms:
            found_ms.append(each.at_ms)
        elif to_ms is not None and to_ms > due_ms + 2 * DAY_S * 1000:
            break  # no later occurrence moves to an earlier date
    return found_ms


def local_day(timing: Timing, at_ms: int) -> int:
    """Return the local date of a time, in days since 1970-01-01."""
    at_s = at_ms // 1000
    return (at_s + offset_s(timing.in_force(at_ms).zone, at_s)) // DAY_S


def is_excluded(timing: Timing, at_ms: int) -> bool:
    """Return whether `exclude` covers a time, with or without `shift`."""
    at_s = at_ms // 1000
    exclusions = timing.exclusions if timing.shift is None else timing.shift.closed
    return exclusions.covering(at_s + offset_s(timing.in_force(at_ms).zone, at_s)) is not None


@lru_cache(maxsize=256)
def last_day_at_risk(shift: BusinessDays) -> float:
    """Return a `local_day` after which every occurrence finds a business day. It may be later than the true one.

    It is `-inf` for the usual calendar, and `inf` if the weekly exclusions alone leave too few business days.
    """
    weekly = Exclusions(week=shift.closed.week)
    is_open = [weekly.covering(day * DAY_S) is None for day in range(7 + MAX_MOVE_DAYS)]
    fewest_open = min(sum(is_open[first : first + MAX_MOVE_DAYS + 1]) for first in range(7))
    spare_days = fewest_open - (shift.days + 1)
    if spare_days < 0:
        return math.inf
    # Only more holidays than that within one move's reach can leave too few.
    closures = [range(from_s // DAY_S, to_s // DAY_S) for from_s, to_s in shift.closed.dates]
    holidays_before = list(accumulate(map(len, closures), initial=0))
    for index, closure in reversed(list(enumerate(closures))):
        beyond_reach = bisect_right(closures, closure.start + MAX_MOVE_DAYS, key=lambda each: each.start)
        if holidays_before[beyond_reach] - holidays_before[index] > spare_days:
            return closure[-1] + MAX_MOVE_DAYS
    return -math.inf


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
    zone = timing.zone
    wall_s = at_s + offset_s(zone, at_s)
    gap_start_s = at_s + offset_s(zone, at_s - 1)
    parts = timing.trigger.triggers if isinstance(timing.trigger, AnyOf) else (timing.trigger,)
    for part in parts:
        if gap_start_s < wall_s and isinstance(part, Cron):
            in_gap_s = next(wall_times(parse(part.expression), gap_start_s, wall_s), None)
            if in_gap_s is not None:
                return in_gap_s
    return wall_s


def _utc_s(zone: tzinfo, wall_s: int, *, is_last_pass: bool) -> int:
    """Convert a wall time to UTC. One in a DST gap becomes the end of the gap."""
    if (offset := steady_offset_s(zone, wall_s // DAY_S)) is not None:
        return wall_s - offset
    periods = [period for days in (-1, 0) for period in offset_periods(zone, wall_s + days * DAY_S)]
    passes = [wall_s - each.offset_s for each in periods if each.from_s <= wall_s - each.offset_s < each.to_s]
    if passes:
        return passes[-1] if is_last_pass else passes[0]
    return next(each.from_s for each in periods if wall_s < each.from_s + each.offset_s)
