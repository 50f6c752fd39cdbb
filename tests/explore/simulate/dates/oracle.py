"""Counts payments by the local dates that the jobs receive. It imports no product code and reads no tables."""

from collections import Counter
from datetime import datetime, timedelta, timezone
from typing import NamedTuple

PAYMENT = "payment"


class Launch(NamedTuple):
    name: str
    started_s: float


def local_time(at, utc_offset_s):
    return datetime.fromisoformat(at).astimezone(timezone(timedelta(seconds=utc_offset_s)))


class Oracle:
    """A bank that books each payment under the first date of its day, week or month.

    Attributes:
        unit: "day", "week" or "month".
    """

    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self.unit = None
        self.paid = Counter()
        self._launches = []
        self._announced_repeats = []
        self._announced_losses = set()

    def launches(self):
        return self._launches

    def period_of(self, local):
        day = local.date()
        return {"day": day, "week": day - timedelta(days=day.weekday()), "month": day.replace(day=1)}[self.unit]

    def launched(self, name, local):
        if name.startswith(PAYMENT):
            period = self.period_of(local)
            is_announced = any(first <= local < until for first, until in self._announced_repeats)
            if self.paid[period] and not is_announced:
                self._report(f"the {self.unit} of {period} was paid twice, the second time for {local.isoformat()}")
            self.counts["repeated periods" if self.paid[period] else "paid periods"] += 1
            self.paid[period] += 1
        self._launches.append(Launch(name, self._now_s()))
        return self._launches[-1]

    def finished(self, launch, outcome):
        assert outcome == "succeeded", launch

    def may_repeat(self, first, until):
        """Record that an apply has warned of the occurrences from `first` until before `until`, in vain."""
        self._announced_repeats.append((first, until))

    def may_lose(self, first, until):
        """Record that an apply has warned of the periods from that of `first` until before that of `until`."""
        self._announced_losses.update(self._periods(self.period_of(first), self.period_of(until)))

    def check(self, until, outstanding):
        """Account for the periods from the first payment until before that of `until`, given local times."""
        if not self.paid:
            self._report("nothing was paid")
            return
        explained = self._announced_losses | set(map(self.period_of, outstanding))
        for period in self._periods(min(self.paid), self.period_of(until)):
            if period not in self.paid:
                self.counts["lost periods"] += 1
                if period not in explained:
                    self._report(f"the {self.unit} of {period} is neither paid nor outstanding")

    def _periods(self, first, until):
        days = (datetime.fromordinal(ordinal) for ordinal in range(first.toordinal(), until.toordinal()))
        return sorted(set(map(self.period_of, days)))
