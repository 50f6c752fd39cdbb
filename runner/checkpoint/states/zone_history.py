"""The time zones that a schedule has had, so that an edit does not change the local time of a past occurrence.

`runner.owner.local_times` evaluates them. The state machine only stores them, because it never reads tzdata.
"""

from itertools import pairwise
from typing import Final

from msgspec import Struct, json
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.schedule_spec import After, AnyOf, Cron, Splice, TriggerSpec

MAX_FORMER_ZONES: Final = 8


class ZonePeriod(Struct, frozen=True, omit_defaults=True):
    """Where a schedule's local time came from, until an edit. It is unknown without a `timezone` or `upstream_id`.

    Attributes:
        until_ms: when the next definition replaced this one.
        offsets: as in `Schedule.zone_offsets`.
        crons: the expressions that were last evaluated in this zone.
        upstream_id: the schedule that it ran after.
    """

    until_ms: int
    timezone: str | None = None
    offsets: str | None = None
    crons: tuple[str, ...] = ()
    upstream_id: str | None = None


def current_period(schedule: Schedule, upstream: Schedule | None, until_ms: int) -> ZonePeriod:
    """Describe a schedule's stored definition. A deleted dependant may have lost its `upstream`."""
    trigger = schedule.spec.trigger
    if isinstance(trigger, After):
        return ZonePeriod(until_ms, upstream_id=None if upstream is None else upstream.schedule_id)
    return ZonePeriod(until_ms, schedule.spec.timezone, schedule.zone_offsets, _crons_of(trigger))


def _crons_of(trigger: TriggerSpec) -> tuple[str, ...]:
    triggers = trigger.triggers if isinstance(trigger, AnyOf) else (trigger,)
    return tuple(each.expression for each in triggers if isinstance(each, Cron))


def former_periods(schedule: Schedule) -> list[ZonePeriod]:
    """Return the periods before a schedule's last retiming, oldest first."""
    coverage = coverage_of(schedule)
    if schedule.former_zones is None:
        # A retiming before cluster version 10 did not record whether it changed the zone.
        was_retimed = coverage.retimed_ms != coverage.created_ms
        return [ZonePeriod(coverage.retimed_ms)] if was_retimed else []
    periods = json.decode(schedule.former_zones, type=list[ZonePeriod])
    # A clock rewind moves `retimed_ms` back. An edit that it left in the future is in force all the same.
    return [replace(each, until_ms=min(each.until_ms, coverage.retimed_ms)) for each in periods]


def former_zones_after_retiming(
    stored: Schedule | None, upstream: Schedule | None, now_ms: int, version: int, splice: Splice | None = None
) -> str:
    """Return `Schedule.former_zones` once a definition with other times has replaced the stored one, if any.

    Args:
        splice: that of the new definition. Its former times keep their zones until its cutover.
    """
    periods = [] if stored is None else _periods_until(stored, upstream, now_ms)
    for times in () if splice is None else splice.former:
        if stored is None or times.until_ms > now_ms:
            period = ZonePeriod(times.until_ms, times.timezone, times.offsets, _crons_of(times.trigger))
            if periods and replace(periods[-1], until_ms=period.until_ms) == period:
                periods.pop()
            periods.append(period)
    # Periods are merged so that retimings within one zone, however many, displace no other zone.
    sources = [(each.timezone, each.upstream_id) for each in periods]
    mergeable = [index for index, (source, following) in enumerate(pairwise(sources)) if source == following]
    if not Feature.FORMER_TRIGGERS.is_in(version):
        if len(periods) - 2 in mergeable:
            del periods[-2]
    elif mergeable and len(periods) > MAX_FORMER_ZONES:
        del periods[mergeable[0]]
    if len(periods) > MAX_FORMER_ZONES:
        forgotten = ZonePeriod(periods[-MAX_FORMER_ZONES - 1].until_ms)
        periods = [forgotten, *periods[-MAX_FORMER_ZONES:]]
    return json.encode(periods).decode()


def _periods_until(stored: Schedule, upstream: Schedule | None, now_ms: int) -> list[ZonePeriod]:
    periods = former_periods(stored)
    if stored.splice is None or coverage_of(stored).retimed_ms <= now_ms:
        return [*periods, current_period(stored, upstream, now_ms)]
    # The stored definition is still waiting for its cutover.
    past = [each for each in periods if each.until_ms < now_ms]
    return [*past, *(replace(each, until_ms=now_ms) for each in periods[len(past) : len(past) + 1])]
