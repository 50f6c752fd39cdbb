"""Moves a schedule's pinned offsets to the installed tzdata without adding or losing an occurrence.

Switching rules makes the schedule's local clock jump. The cutover is the first moment at which that jump crosses no
time the schedule matches, so both sets of rules agree on which occurrences are past. Earlier offsets never change.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

import msgspec

from fencepost.runner.calendar import zones
from fencepost.runner.calendar.cron.expression import Expression, parse
from fencepost.runner.calendar.cron.fire_times import LAST_S
from fencepost.runner.calendar.cron.wall import DAY_S, count_wall_times
from fencepost.runner.calendar.pinned_zone import Period, Pin, decode_pin, offset_at, periods_of
from fencepost.runner.schedule_spec import AnyOf, Cron, ScheduleSpec

BLOCK_S: Final = 366 * DAY_S
"""A pin covers the previous, current and next block: at least a year each way, and it is extended once a year."""
MAX_CANDIDATES: Final = 100
MAX_DELAY_S: Final = 2 * DAY_S

_Periods = tuple[Period, ...]


def updated_offsets(
    spec: ScheduleSpec,
    stored: str | None,
    now_ms: int,
    lost_ms: tuple[int, int] | None = None,
    *,
    kept_until_ms: int | None = None,
) -> str | None:
    """Return a cron schedule's UTC offsets as JSON, extended or switched to the installed tzdata; None if unchanged.

    The switch is timed so that it neither repeats nor skips an occurrence.

    Args:
        lost_ms: after a restore, the schedule's watermark and the restore time. Either set of rules may have been used
            in between, so an occurrence may have run if either places it before the restore.
        kept_until_ms: switch after this time, whatever `now_ms` and `lost_ms` are.

    Raises:
        BadExpression: the installed tzdata has no such zone.
    """
    triggers = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    crons = [trigger.expression for trigger in triggers if isinstance(trigger, Cron)]
    block_s = now_ms // 1000 // BLOCK_S * BLOCK_S
    until_s = block_s + 2 * BLOCK_S
    # The state machine reads the offsets of a schedule with `once`, whatever its trigger.
    if not (crons or spec.once) or spec.timezone == "UTC" or until_s > LAST_S:
        return None
    pin = decode_pin(spec.timezone, stored)
    first_s = block_s - BLOCK_S if pin is None else pin.periods[0].from_s
    periods = installed = periods_of(zones.zone(spec.timezone), first_s, until_s)
    if pin is not None and pin.periods != installed:
        pinned, after_ms = _splice(pin.periods, installed, pin.until_s), now_ms
        expressions = [parse(cron) for cron in crons]
        if lost_ms is not None and _past_only_under(installed, pinned, expressions, lost_ms[1] // 1000 + 1):
            after_ms = lost_ms[0]
        if kept_until_ms is not None:
            after_ms = kept_until_ms
        cutover_s = _cutover_s(expressions, pinned, installed, max(first_s, after_ms // 1000) + 1)
        periods = _splice(pinned, installed, cutover_s)
    updated = Pin(spec.timezone, periods, until_s)
    return None if updated == pin else msgspec.json.encode(updated).decode()


def first_offsets(zone: str, now_ms: int) -> str:
    """Return what `updated_offsets` gives a schedule in this zone that has no offsets yet."""
    block_s = min(now_ms // 1000, LAST_S - 2 * BLOCK_S) // BLOCK_S * BLOCK_S
    until_s = block_s + 2 * BLOCK_S
    return msgspec.json.encode(Pin(zone, periods_of(zones.zone(zone), block_s - BLOCK_S, until_s), until_s)).decode()


def _past_only_under(one: _Periods, other: _Periods, expressions: Sequence[Expression], at_s: int) -> bool:
    """Return whether some cron match precedes `at_s` under the UTC offsets `one`, but not under `other`."""
    from_s, to_s = at_s + offset_at(other, at_s), at_s + offset_at(one, at_s)
    return from_s < to_s and any(count_wall_times(expression, from_s, to_s) for expression in expressions)


def _cutover_s(expressions: Sequence[Expression], old: _Periods, new: _Periods, from_s: int) -> int:
    """Return the first time from `from_s` at which switching offsets neither skips nor repeats a cron match.

    There is no such time if the matches are never further apart than the two offsets, as with an hourly schedule and a
    shift of one hour. The switch then affects the schedule as a DST change would.
    """
    first_s = at_s = _avoid_transitions(old, new, from_s)
    for _ in range(MAX_CANDIDATES):
        low_s, high_s = sorted((offset_at(old, at_s), offset_at(new, at_s)))
        matches = (count_wall_times(expression, at_s + low_s, at_s + high_s) for expression in expressions)
        crossed = [last_s for _, _, last_s in filter(None, matches)]
        if not crossed:
            return at_s
        if at_s > first_s + MAX_DELAY_S:
            break
        at_s = _avoid_transitions(old, new, max(crossed) - low_s + 1)
    return first_s


def _avoid_transitions(old: _Periods, new: _Periods, at_s: int) -> int:
    """Return the first time from `at_s` on at which a cutover does not interfere with another clock change.

    During the first pass of a fold, `dst_fold = "last"` already relies on the second. The calendar also requires clock
    changes to be more than a day apart.
    """
    while True:
        waits_s = [
            after.from_s + 1
            for before, after in (*pairwise(old), *pairwise(new))
            if 0 <= after.from_s - at_s <= max(0, before.offset_s - after.offset_s)
        ]
        for before, after in pairwise(_splice(old, new, at_s)[1:]):
            if before.from_s <= at_s <= after.from_s <= before.from_s + DAY_S:
                waits_s.append(after.from_s + 1 if after.from_s > at_s else before.from_s + DAY_S + 1)
        if not waits_s:
            return at_s
        at_s = min(waits_s)


def _splice(old: _Periods, new: _Periods, at_s: int) -> _Periods:
    """Return periods with the `old` offsets before `at_s` and the `new` offsets from then on."""
    before = [period for period in old if period.from_s < at_s]
    if before[-1].offset_s != offset_at(new, at_s):
        before.append(Period(at_s, offset_at(new, at_s)))
    return (*before, *(period for period in new if period.from_s > at_s))
