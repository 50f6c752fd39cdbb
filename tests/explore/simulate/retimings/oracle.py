"""Counts the payments of each hour, across all names and times. It imports no product code and reads no tables."""

from collections import Counter
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from tests.explore.simulate.operations.timetable import timestamp

HOUR_S = 3_600
PAYMENT = "payment"
LONGEST_GAP_S = 1.75 * HOUR_S
"""An apply warns of a longer gap between two runs of an interval."""
_TOKYO_MIDNIGHT = 15
"""From this hour in UTC, the plans' two zones have different dates."""


class Launch(NamedTuple):
    name: str
    at: str
    run_id: str
    started_s: float


def seconds_of(at):
    return datetime.fromisoformat(at).timestamp()


def hour_of(at):
    return int(seconds_of(at) // HOUR_S)


def _work_of(name):
    """A rename adds a suffix."""
    return name.partition("-")[0]


def _hours_of(row):
    """Return the hours of a run or a skip range."""
    first = row["scheduled_for"] or row["triggered_at"]
    return range(hour_of(first), hour_of(row.get("scheduled_until", first)) + 1)


class Oracle:
    """A bank that takes the money at every launch of the payment, whatever it then reports. No restore rolls it back.

    Attributes:
        has_origin: two payments are the same if they are at most half an hour apart, rather than in one clock hour.
        is_pruned: retention keeps deleting the history, so any period may have been paid for all the cluster knows.
        made_up: the missed time that each manual run pays for, by run ID.
    """

    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self._launches, self._paid, self._excused, self._restored = [], [], set(), set()
        self.has_origin = self.is_pruned = False
        self.made_up, self._announced_repeats_s = {}, []
        self._edits_s, self._successes, self._zones = [], [], set()

    def launches(self):
        return self._launches

    def is_paid(self, at):
        if self.has_origin:
            return any(abs(seconds_of(at) - seconds_of(each)) <= HOUR_S / 2 for each in self._paid)
        return hour_of(at) in map(hour_of, self._paid)

    def launched(self, name, at, _key, run_id, _argv):
        at = self.made_up.get(run_id, at)
        if name.startswith(PAYMENT):
            if self.is_paid(at):
                self._report(f"a period was paid twice, the second time for {at}")
            self._paid.append(at)
            self.counts["paid periods"] += 1
        self._launches.append(Launch(name, at, run_id, self._now_s()))
        return self._launches[-1]

    def finished(self, launch, outcome):
        if outcome == "succeeded":
            self._successes.append(launch)
        if outcome != "succeeded" and not launch.name.startswith(PAYMENT):
            self._excused.add(hour_of(launch.at))

    def left_out(self, at):
        """Record that an apply has named an occurrence that it leaves out, or that the operator let one pass."""
        self._excused.add(hour_of(at))

    def announced_repeat(self, at):
        """Record that an apply will skip a repeat. Retention may delete that skip before the plan ends."""
        self._announced_repeats_s.append(seconds_of(at))

    def edited(self, zone):
        self._zones.add(zone)
        self._edits_s.append(self._now_s())

    def restored(self):
        self._restored.add(int(self._now_s() // HOUR_S))

    def check(self, hours, rows):
        """Account for these hours, given the API's list of runs and skips."""
        paid = set(map(hour_of, self._paid))
        outstanding = {hour for row in rows if row.get("outstanding") for hour in _hours_of(row)}
        for row in (each for each in rows if each["reason"] == "earlier_definition"):
            at = row["scheduled_for"]
            self.counts["surplus occurrences"] += 1
            self._check_surplus(row, rows)
            # A load that failed may have done its work too. The skip of a payment still needs a payment.
            tried = {hour_of(each.at) for each in self._launches if _work_of(each.name) == _work_of(row["schedule"])}
            if not self.is_pruned and hour_of(at) not in self._served_by(paid | tried | self._restored):
                self._report(f"the occurrence of {at} was skipped, although nothing had paid its period")
        if self.has_origin:
            repeats_s = [seconds_of(row["scheduled_for"]) for row in rows if row["reason"] == "earlier_definition"]
            if self.is_pruned:
                repeats_s += self._announced_repeats_s
            self._check_gaps(self._excused | outstanding, repeats_s)
            return
        for hour in sorted(set(hours) - paid - self._excused - outstanding):
            self._report(f"the period from {timestamp(hour * HOUR_S)} is neither paid nor outstanding")

    def _check_surplus(self, skip, rows):
        """A skip needs nobody only if its own work has succeeded in its period, or is outstanding there already."""
        at, work = skip["scheduled_for"], _work_of(skip["schedule"])
        hour = hour_of(at)
        successes = [each for each in self._successes if _work_of(each.name) == work]
        if not skip.get("outstanding"):
            self.counts["settled repeats"] += 1
            others = (row for row in rows if row.get("outstanding") and _work_of(row["schedule"]) == work)
            accounted = {
                *(hour_of(each.at) for each in successes),
                *(each for row in others for each in _hours_of(row)),
            }
            if hour not in self._served_by(accounted):
                self._report(f"the surplus occurrence of {at} is not outstanding")
            return
        is_on_record = not self.is_pruned and hour not in self._restored
        has_one_date = (len(self._zones) == 1 or hour % 24 < _TOKYO_MIDNIGHT) and not self.has_origin
        has_succeeded = any(hour_of(each.at) == hour and each.run_id not in self.made_up for each in successes)
        if is_on_record and has_one_date and has_succeeded:
            self._report(f"the surplus occurrence of {at} pages, although its work has succeeded")

    def _check_gaps(self, explained_hours, repeats_s):
        """Bound the time between the payments of an interval. An hour that is explained ends a gap like a payment."""
        paid_s = list(map(seconds_of, self._paid))
        times_s = [*paid_s, self._now_s(), *(edge * HOUR_S for hour in explained_hours for edge in (hour, hour + 1))]
        # Whatever came before, an hour without an edit has an occurrence, which may be skipped as a repeat.
        self._report_gaps([*times_s, *self._edits_s, *repeats_s], HOUR_S)
        # An edit's warning counts from the last run, so there is none before the first or once that is pruned.
        if paid_s and not self.is_pruned:
            self._report_gaps([at_s for at_s in times_s if at_s >= min(paid_s)], LONGEST_GAP_S)

    def _report_gaps(self, times_s, longest_s):
        for at_s, next_s in pairwise(sorted(times_s)):
            if next_s - at_s > longest_s:
                self._report(f"nothing is paid or outstanding from {timestamp(at_s)} until {timestamp(next_s)}")

    def _served_by(self, hours):
        """An interval begins at its occurrence, so it reaches into the next clock hour."""
        return hours | {hour + 1 for hour in hours} if self.has_origin else hours
