"""Local dates, and the calendar periods that contain them. This needs no tzdata, so the state machine can use it."""

from datetime import date, timedelta
from functools import lru_cache
from typing import Final, NamedTuple

from fencepost.models.once import Per

_DAY_S: Final = 86_400
_EPOCH: Final = date(1970, 1, 1).toordinal()
_LAST: Final = date(9998, 12, 31).toordinal()
"""Later dates are cut to this one, so that every period has a day after it."""
_MONTHS: Final = {"month": 1, "quarter": 3, "year": 12}


class Dates(NamedTuple):
    """The dates from `first` to `last`, inclusive."""

    first: date
    last: date

    def includes(self, day: date) -> bool:
        return self.first <= day <= self.last


def local_date(at_ms: int, utc_offset_s: int) -> date:
    """Return the date that a job receives for a time."""
    return _date_after_epoch((at_ms // 1000 + utc_offset_s) // _DAY_S)


def add_days(day: date, days: int) -> date:
    """Return a later or earlier date, cut to the range of `local_date`."""
    return _date_after_epoch(day.toordinal() - _EPOCH + days)


@lru_cache(maxsize=256)
def _date_after_epoch(days: int) -> date:
    return date.fromordinal(min(max(days + _EPOCH, 1), _LAST))


@lru_cache(maxsize=256)  # the runs of a burst share their period
def period_dates(per: Per, day: date) -> Dates:
    """Return the period that contains a date."""
    if per == "day":
        return Dates(day, day)
    if per == "week":
        monday = day - timedelta(days=day.weekday())
        return Dates(monday, monday + timedelta(days=6))
    months = _MONTHS[per]
    first = date(day.year, (day.month - 1) // months * months + 1, 1)
    following = (first + timedelta(days=31 * months)).replace(day=1)
    return Dates(first, following - timedelta(days=1))


def times_in_any_zone(dates: Dates) -> tuple[int, int]:
    """Return inclusive bounds of the Unix times that have one of these dates somewhere. No UTC offset reaches a day."""
    first_day = dates.first.toordinal() - _EPOCH
    last_day = dates.last.toordinal() - _EPOCH
    return (first_day - 1) * _DAY_S * 1000, (last_day + 2) * _DAY_S * 1000
