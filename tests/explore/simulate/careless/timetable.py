"""The bank's calendar: when a deployed trigger is due, and the periods of local dates. It imports no product code."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from itertools import count, takewhile
from zoneinfo import ZoneInfo

UNITS = ("day", "week", "month")
"""Shortest first."""
_A_MONDAY = date(2026, 6, 1)


def period_of(per, day):
    """Return the first date of the day, week or month that contains a date."""
    return {"day": day, "week": day - timedelta(days=day.weekday()), "month": day.replace(day=1)}[per]


@dataclass(frozen=True)
class Timetable:
    """A trigger that is due at most once in a day.

    Attributes:
        rhythm: "day", "weekday", "week" or "month".
        day: from 1 to 28. A weekly trigger takes it modulo 7, with Monday as 1.
        is_interval: a daily or weekly trigger has an origin, and so follows no clock change.
    """

    rhythm: str
    day: int
    hour: int
    zone: str
    is_interval: bool = False
    start: datetime | None = None

    @property
    def unit(self):
        return "day" if self.rhythm == "weekday" else self.rhythm

    @property
    def has_periods(self):
        """An interval of several days has none."""
        return self._interval_days != 7

    @property
    def _interval_days(self):
        return {"day": 1, "week": 7}.get(self.rhythm) if self.is_interval else None

    @property
    def _origin(self):
        first = _A_MONDAY + timedelta(days=(self.day - 1) % 7)
        # A clock change must not move the time to another date.
        return datetime.combine(first, time(min(max(self.hour, 2), 21)), ZoneInfo(self.zone))

    def keys(self):
        """Return the keys of a schedule file."""
        common = {"timezone": self.zone} | ({"start": self.start.isoformat()} if self.start else {})
        if self._interval_days:
            return common | {"every": f"{self._interval_days}d", "origin": self._origin.isoformat()}
        days = {"day": "* * *", "weekday": "* * 1-5", "week": f"* * {self.day % 7}", "month": f"{self.day} * *"}
        return common | {"cron": f"0 {self.hour} {days[self.rhythm]}"}

    def after(self, since):
        """Yield the local time of each later occurrence."""
        first = since.date() - timedelta(days=2)
        for day in (first + timedelta(days=number) for number in count()):
            local = self._time_on(day)
            if local is not None and local > since and (self.start is None or local >= self.start):
                yield local

    def between(self, since, until):
        return list(takewhile(lambda local: local <= until, self.after(since)))

    def times_in(self, per, period):
        """Return its times in a period, whatever its `start`."""
        days = takewhile(lambda day: period_of(per, day) == period, (period + timedelta(days=n) for n in count()))
        return list(filter(None, map(self._time_on, days)))

    def _time_on(self, day):
        weekdays = {"weekday": range(1, 6), "week": [(self.day - 1) % 7 + 1]}.get(self.rhythm, range(1, 8))
        if day.isoweekday() not in weekdays or (self.rhythm == "month" and day.day != self.day):
            return None
        if self._interval_days:
            return (self._origin.astimezone(UTC) + (day - self._origin.date())).astimezone(ZoneInfo(self.zone))
        return datetime.combine(day, time(self.hour), ZoneInfo(self.zone))
