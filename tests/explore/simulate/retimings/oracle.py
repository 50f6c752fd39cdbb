"""Counts the payments of each hour, across all names and times. It imports no product code, and computes no cutover."""

from collections import Counter
from datetime import UTC, datetime
from typing import NamedTuple

from tests.explore.simulate.next_runs import NextRuns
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


def _hours_of(row):
    """Return the hours of a run or a skip range."""
    first = row["scheduled_for"] or row["triggered_at"]
    return range(hour_of(first), hour_of(row.get("scheduled_until", first)) + 1)


class Oracle:
    """A bank that takes the money at every launch of the payment, whatever it then reports. No restore rolls it back.

    Attributes:
        root: the name that the schedule with the trigger begins with.
        made_up: the missed time that each manual run pays for, by run ID.
    """

    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self.next_runs = NextRuns(lambda: datetime.fromtimestamp(now_s(), UTC), report, self.counts)
        self.root, self.made_up = PAYMENT, {}
        self._launches, self._paid = [], Counter()
        self._repeats, self._gaps = Counter(), set()  # the hours that `--immediately` printed
        self._failed, self._interrupted = set(), set()

    def launches(self):
        return self._launches

    def is_paid(self, at):
        return hour_of(at) in self._paid

    def launched(self, name, at, _key, run_id, _argv):
        if name.startswith(self.root) and run_id not in self.made_up:
            self.next_runs.launched(datetime.fromisoformat(at))
        at = self.made_up.get(run_id, at)
        if name.startswith(PAYMENT):
            hour = hour_of(at)
            if self._paid[hour] > self._repeats[hour]:
                self._report(f"a period was paid twice, the second time for {at}")
            self.counts["repeated periods" if self._paid[hour] else "paid periods"] += 1
            self._paid[hour] += 1
        self._launches.append(Launch(name, at, run_id, self._now_s()))
        return self._launches[-1]

    def finished(self, launch, outcome):
        if outcome != "succeeded":
            self._failed.add(hour_of(launch.at))

    def forced(self, repeats, gaps):
        """Record the hours that `--immediately` said that it repeats and leaves out."""
        self._repeats.update(hour_of(each.at.isoformat()) for each in repeats)
        self._gaps.update(hour_of(each.at.isoformat()) for each in gaps)

    def interrupted(self, since_s):
        """Record a freeze, or the history that a restore lost, up to now."""
        self._interrupted.update(range(int(since_s // HOUR_S), int(self._now_s() // HOUR_S) + 1))

    def check(self, hours, outstanding, *, is_required):
        """Account for these hours, given the API's list of outstanding work."""
        self.next_runs.expire()
        listed = {hour for row in outstanding for hour in _hours_of(row)}
        troubled = self._failed | self._interrupted
        for hour in sorted(listed - troubled - self._gaps):
            self._report(f"an edit of the times alone has made work outstanding: {timestamp(hour * HOUR_S)}")
        explained = self._gaps | (listed if is_required else troubled)
        for hour in sorted(set(hours) - self._paid.keys() - explained):
            self._report(f"the period from {timestamp(hour * HOUR_S)} is neither paid nor outstanding")
