"""Counts the payments of each hour, across all names and times. It imports no product code and reads no tables."""

from collections import Counter
from datetime import datetime
from typing import NamedTuple

from tests.explore.simulate.operations.timetable import timestamp

HOUR_S = 3_600
PAYMENT = "payment"


class Launch(NamedTuple):
    name: str
    at: str
    run_id: str
    started_s: float


def hour_of(at):
    return int(datetime.fromisoformat(at).timestamp() // HOUR_S)


class Oracle:
    """A bank that takes the money at every launch of the payment, whatever it then reports. No restore rolls it back."""

    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self._launches, self._paid, self._excused, self._restored = [], set(), set(), set()

    def launches(self):
        return self._launches

    def launched(self, name, at, _key, run_id, _argv):
        if name.startswith(PAYMENT):
            if hour_of(at) in self._paid:
                self._report(f"a period was paid twice, the second time for {at}")
            self._paid.add(hour_of(at))
            self.counts["paid periods"] += 1
        self._launches.append(Launch(name, at, run_id, self._now_s()))
        return self._launches[-1]

    def finished(self, launch, outcome):
        if outcome != "succeeded" and not launch.name.startswith(PAYMENT):
            self._excused.add(hour_of(launch.at))

    def left_out(self, at):
        """Record that an apply has named an occurrence that it leaves out."""
        self._excused.add(hour_of(at))

    def restored(self):
        self._restored.add(int(self._now_s() // HOUR_S))

    def check(self, hours, rows):
        """Account for these hours, given the API's list of runs and skips."""
        outstanding = {hour_of(row["scheduled_for"]) for row in rows if row.get("outstanding")}
        for row in (each for each in rows if each["reason"] == "earlier_definition"):
            at = row["scheduled_for"]
            self.counts["surplus occurrences"] += 1
            if not row.get("outstanding"):
                self._report(f"the surplus occurrence of {at} is not outstanding")
            if hour_of(at) not in self._paid | self._restored:
                self._report(f"the occurrence of {at} was skipped, although nothing had paid its period")
        for hour in sorted(set(hours) - self._paid - self._excused - outstanding):
            self._report(f"the period from {timestamp(hour * HOUR_S)} is neither paid nor outstanding")
