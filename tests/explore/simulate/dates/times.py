"""The bank's calendar: one time in each day, week or month. It imports no product code."""

from calendar import monthrange
from datetime import UTC, date, datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

from tests.explore.simulate.careless.timetable import period_of

PERIOD_DAYS = {"day": 1, "week": 7, "month": 30}
LISTED_PERIODS = 70
"""The length of an `at` list, which outlasts every plan."""
_A_MONDAY = date(2026, 6, 1)


def periods_between(unit, first, last):
    """Return the first date of each period, from that of one date to that of another."""
    days = (first + timedelta(days=number) for number in range((last - first).days + 1))
    return sorted({period_of(unit, day) for day in days})


class Times(NamedTuple):
    """What a schedule file says about the times of a payment.

    Attributes:
        day: of the week, from Monday as 1, or of the month, with "L" for the last.
        has_origin: it is an interval, and so follows no clock change.
        listed_from: the first period of an `at` list.
    """

    unit: str
    day: int | str | None
    hour: int
    zone: str
    has_origin: bool = False
    listed_from: date | None = None

    @property
    def _origin(self):
        # A clock change must not move the time to another date.
        first = _A_MONDAY + timedelta(days=(self.day or 1) - 1)
        return datetime.combine(first, time(min(max(self.hour, 2), 21)), ZoneInfo(self.zone))

    def keys(self):
        """Return the keys of a schedule's definition."""
        if self.has_origin:
            return {"every": f"{PERIOD_DAYS[self.unit]}d", "origin": self._origin.isoformat(), "timezone": self.zone}
        if self.listed_from:
            last = self.listed_from + timedelta(days=LISTED_PERIODS * PERIOD_DAYS[self.unit])
            times = map(self.time_in, periods_between(self.unit, self.listed_from, last))
            return {"at": [each.isoformat() for each in times], "timezone": self.zone}
        days = {"day": "* * *", "week": f"* * {self.day}", "month": f"{self.day} * *"}[self.unit]
        return {"cron": f"0 {self.hour} {days}", "timezone": self.zone}

    def time_in(self, period):
        """Return the local time of the occurrence in the period that begins on this date."""
        number = monthrange(period.year, period.month)[1] if self.day == "L" else self.day or 1
        day = period + timedelta(days=number - 1)
        if self.has_origin:
            return (self._origin.astimezone(UTC) + (day - self._origin.date())).astimezone(ZoneInfo(self.zone))
        return datetime.combine(day, time(self.hour), ZoneInfo(self.zone))

    def between(self, since, until):
        """Return the local times of the occurrences from one moment to another."""
        first, last = (each.astimezone(ZoneInfo(self.zone)).date() for each in (since, until))
        return [each for each in map(self.time_in, periods_between(self.unit, first, last)) if since <= each <= until]
