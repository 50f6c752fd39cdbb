"""The trigger and time zone of the schedule in pair plans, and the times that they yield. It imports no product code."""

from typing import NamedTuple

from tests.explore.simulate.operations.timetable import timestamp

PERIOD_S = 120
DAY_S = 86_400
_OFFSETS_S = {"UTC": 0, "Asia/Kathmandu": 345 * 60}  # an odd number of minutes moves both kinds of schedule


class Timetable(NamedTuple):
    """One occurrence every two minutes or every day. Periods are counted from the epoch, in UTC.

    Attributes:
        minute: of the period, in local time.
        listed: the periods whose times an `at` list names, in place of a cron expression.
    """

    period_s: int = PERIOD_S
    minute: int = 0
    zone: str = "UTC"
    listed: range | None = None

    @property
    def is_daily(self):
        return self.period_s == DAY_S

    def keys(self):
        """Return the keys of a schedule's definition."""
        if self.listed:
            return {"at": [timestamp(self.due_s(each)) for each in self.listed], "timezone": self.zone}
        hour, minute = divmod(self.minute, 60)
        cron = f"{minute} {hour} * * *" if self.is_daily else f"{minute}-59/2 * * * *"
        return {"cron": cron, "timezone": self.zone}

    def period_of(self, at_s):
        return int(at_s // self.period_s)

    def due_s(self, period):
        return period * self.period_s + (self.minute * 60 - _OFFSETS_S[self.zone]) % self.period_s

    def between(self, after_s, until_s):
        """Return the times of the occurrences in (after_s, until_s]."""
        periods = range(self.period_of(after_s), self.period_of(until_s) + 1)
        times = (self.due_s(each) for each in periods if not self.listed or each in self.listed)
        return [each for each in times if after_s < each <= until_s]

    def until_next_s(self, now_s):
        return (self.due_s(0) - now_s) % self.period_s

    def moved_to(self, at_s):
        """Return the timetable that has an occurrence at the start of this minute."""
        local_s = (at_s + _OFFSETS_S[self.zone]) % self.period_s
        return self._replace(minute=int(local_s // 60))

    def in_other_zone(self):
        return self._replace(zone=next(each for each in _OFFSETS_S if each != self.zone))
