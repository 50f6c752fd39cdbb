"""The UTC offsets a cron schedule is planned with, stored with the schedule so that they do not depend on the voter."""

from bisect import bisect_right
from datetime import datetime, timedelta, tzinfo
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple, override

import msgspec

from fencepost.runner.calendar import zones
from fencepost.runner.calendar.cron import fire_times
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.errors import BadExpression
from fencepost.runner.local_dates import local_date

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 -- subtracted from local and UTC times alike


class Period(NamedTuple):
    """Local time is UTC plus `offset_s` from `from_s` (Unix seconds) until the next period."""

    from_s: int
    offset_s: int


class Pin(msgspec.Struct, frozen=True, array_like=True, cache_hash=True):
    """A zone's offsets from the first period to `until_s`, exclusive. Its JSON is `Schedule.zone_offsets`."""

    zone: str
    periods: tuple[Period, ...]
    until_s: int


@lru_cache(maxsize=1024)
def decode_pin(zone: str, stored: str | None) -> Pin | None:
    """Decode a schedule's stored UTC offsets; None if there are none or they are for another zone."""
    pin = None if stored is None else msgspec.json.decode(stored, type=Pin)
    return pin if pin is not None and pin.zone == zone else None


@lru_cache(maxsize=2048)
def periods_of(rules: tzinfo, from_s: int, until_s: int) -> tuple[Period, ...]:
    """Return a zone's periods of constant UTC offset over a whole number of days. The result is cached."""
    periods: list[Period] = []
    for day_s in range(from_s, until_s, DAY_S):
        for period in fire_times.offset_periods(rules, day_s):
            if period.from_s < until_s and (not periods or periods[-1].offset_s != period.offset_s):
                periods.append(Period(period.from_s, period.offset_s))
    return tuple(periods)


def offset_at(periods: tuple[Period, ...], at_s: int) -> int:
    """Return the offset in seconds at a time that the periods cover."""
    return periods[_period_index(periods, at_s)].offset_s


def planning_zone(name: str, pin: Pin | None) -> tzinfo:
    """Return the pinned offsets as a time zone. Installed tzdata applies outside the pinned range.

    Raises:
        BadExpression: the installed tzdata has no such zone.
    """
    installed = zones.zone(name)
    return installed if pin is None else _overlay(installed, pin)


def zone_offset_s(name: str, stored: str | None, at_ms: int) -> int | None:
    """Return a zone's UTC offset at a time, given a schedule's stored offsets; None if tzdata has no such zone."""
    if name == "UTC":
        return 0
    try:
        return fire_times.offset_s(planning_zone(name, decode_pin(name, stored)), at_ms // 1000)
    except BadExpression:
        return None


def offset_before_midnight_gap_s(name: str, stored: str | None, at_ms: int) -> int | None:
    """Return the earlier UTC offset if the clocks jump forward into the next date at this time; otherwise None."""
    before_s, after_s = zone_offset_s(name, stored, at_ms - 1), zone_offset_s(name, stored, at_ms)
    if before_s is None or after_s is None:
        return None
    return before_s if local_date(at_ms, before_s) < local_date(at_ms, after_s) else None


@lru_cache(maxsize=1024)
def _overlay(installed: tzinfo, pin: Pin) -> tzinfo:
    """Return the zone with the pinned offsets applied, or `installed` itself if they already agree."""
    if periods_of(installed, pin.periods[0].from_s, pin.until_s) == pin.periods:
        return installed  # the usual case, and implemented in C
    return _PinnedZone(installed, pin)


class _PinnedZone(tzinfo):
    """A time zone defined by a pin. Gaps and folds follow PEP 495."""

    def __init__(self, installed: tzinfo, pin: Pin) -> None:
        """Precompute the local time of each pinned offset change, for both values of `fold`."""
        self._installed, self._periods = installed, pin.periods
        self._covered = range(pin.periods[0].from_s, pin.until_s)
        # The local time at which each later period starts, indexed by `fold`.
        self._local_starts = [
            [new.from_s + pick(old.offset_s, new.offset_s) for old, new in pairwise(pin.periods)] for pick in (max, min)
        ]

    @override
    def fromutc(self, dt: datetime, /) -> datetime:
        """Convert UTC to local time by the pinned offsets, or by the installed zone outside the pinned range."""
        at_s = _naive_seconds(dt)
        if at_s not in self._covered:
            return self._installed.fromutc(dt.replace(tzinfo=self._installed)).replace(tzinfo=self)
        index = _period_index(self._periods, at_s)
        offset_s = self._periods[index].offset_s
        repeated = index > 0 and at_s + offset_s < self._local_starts[0][index - 1]
        return (dt + timedelta(seconds=offset_s)).replace(fold=int(repeated))

    @override
    def utcoffset(self, dt: datetime | None, /) -> timedelta | None:
        """Return the pinned offset for a local time, or the installed zone's outside the pinned range."""
        if dt is None:
            return None
        local_s = _naive_seconds(dt)
        offset_s = self._periods[bisect_right(self._local_starts[dt.fold], local_s)].offset_s
        return timedelta(seconds=offset_s) if local_s - offset_s in self._covered else self._installed.utcoffset(dt)

    @override
    def dst(self, _: datetime | None, /) -> None:
        return None

    @override
    def tzname(self, _: datetime | None, /) -> None:
        return None


def _period_index(periods: tuple[Period, ...], at_s: int) -> int:
    """Return the index of the period that contains `at_s`; 0 for a time before the first."""
    return bisect_right(periods, at_s, lo=1, key=lambda period: period.from_s) - 1


def _naive_seconds(dt: datetime) -> int:
    """Return the seconds from 1970-01-01 to the date and time of `dt`, ignoring its zone."""
    return (dt.replace(tzinfo=None) - _EPOCH) // timedelta(seconds=1)
