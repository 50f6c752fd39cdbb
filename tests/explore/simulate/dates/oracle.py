"""Counts payments by the local dates that the jobs receive. It imports no product code, and computes no cutover."""

from collections import Counter
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from typing import NamedTuple

from tests.explore.simulate.careless.timetable import period_of
from tests.explore.simulate.dates.times import PERIOD_DAYS, periods_between
from tests.explore.simulate.next_runs import NextRuns

PAYMENT = "payment"
WEEK = timedelta(days=7)


class Launch(NamedTuple):
    name: str
    local: datetime
    started_s: float


class Oracle:
    """A bank that books each payment under the first date of its day, week or month.

    Attributes:
        files: the `Times` of each accepted file.
        next_runs: is told of each launch of the payment.
    """

    def __init__(self, now, report):
        self.counts, self._now, self._report = Counter(), now, report
        self.files, self.paid = [], Counter()
        self.next_runs = NextRuns(now, report, self.counts)
        self._launches = []
        self._repeats, self._gaps = Counter(), set()  # the periods that `--immediately` printed
        self._stretches = set()  # of time that a `start` left out, or that a restore lost
        self._inherited_at, self._first_period = now(), date.max
        self._decided_until = now()  # no cutover precedes a repair of 0.12.0, or a time of a wrong clock

    def launches(self):
        return self._launches

    def _period_of(self, local):
        return period_of(self.files[-1].unit, local.date())

    @property
    def _has_periods(self):
        """An interval of several days has none."""
        return not (self.files[-1].has_origin and self.files[-1].unit == "week")

    def periods_of(self, first, last):
        """Return the periods in which any accepted file has a time from one moment to another."""
        return {self._period_of(local) for times in self.files for local in times.between(first, last)}

    def inherited(self, files, launches, pages):
        """Record what happened under 0.12.0. The periods that it left out may still page."""
        self.files += files
        self._inherited_at = self._now()
        latest = max([self._now(), *(last for _, last in pages)])
        self._decided_until = latest + timedelta(days=PERIOD_DAYS[files[0].unit] + 2)
        for name, local in launches:
            self.launched(name, local)
        for first, last in pages:
            self.disturbed(first, last)

    def owe_first_run(self):
        """Record that no edit may drop the first time of the first file."""
        first, now = self.files[0], self._now()
        periods = map(self._period_of, first.between(now, now + timedelta(days=3 * PERIOD_DAYS[first.unit] + 2)))
        self._first_period = next(each for each in periods if each >= (first.listed_from or each))

    def launched(self, name, local):
        if name.startswith(PAYMENT):
            self._paid(local)
        self._launches.append(Launch(name, local, self._now().timestamp()))
        return self._launches[-1]

    def _paid(self, local):
        period = self._period_of(local)
        if self._has_periods and self.paid[period] > self._repeats[period]:
            self._report(f"the {self.files[-1].unit} of {period} was paid twice, the second time for {local}")
        if all(times.time_in(period).isoformat() != local.isoformat() for times in self.files):
            self._report(f"a job received a local time that no file has: {local}")
        self.counts["repeated periods" if self.paid[period] else "paid periods"] += 1
        self.paid[period] += 1
        self.next_runs.launched(local.astimezone(UTC))

    def finished(self, launch, outcome):
        assert outcome == "succeeded", launch

    def announced(self, runs):
        """Record the next runs that an apply printed. A former time may stay only if it or the new one has passed."""
        self.next_runs.announced(runs)
        new = self.files[-1]
        if len(runs) != 2:
            self._report(f"an apply did not print two runs: {runs}")
        for at in (each for each in runs if not new.between(each, each)):
            self.counts["former times that were printed"] += 1
            passed = max(self._now(), self._decided_until)
            if self._has_periods and passed < min([at, *map(new.time_in, self.periods_of(at, at))]):
                self._report(f"a former time stays, although the new time of its period is still to come: {at}")

    def forced(self, repeats, gaps):
        """Record the periods that `--immediately` said that it repeats and leaves out."""
        unit = self.files[-1].unit
        self._repeats.update(period_of(unit, each.days[0]) for each in repeats)
        self._gaps.update(period_of(unit, each.days[0]) for each in gaps)

    def leapt(self, until):
        """Record how far a wrong clock has planned. The new times up to then count as passed."""
        self._decided_until = max(self._decided_until, until)

    def rewound(self, first, last):
        """Record an early span of cluster version 12, which must match 0.12.0. It pages if an omission begins it."""
        if self.periods_of(first, first) & self._disturbed:
            self.disturbed(first, last)

    def disturbed(self, first, last):
        """Record a stretch that a `start` leaves out, or that a restore loses. Only its periods may page."""
        self._stretches.add((first, last))

    @property
    def _disturbed(self):
        """A file that comes after a restore counts too, because the cluster cannot know what it lost."""
        return {period for stretch in self._stretches for period in self.periods_of(*stretch)}

    def check_outstanding(self, spans):
        """Check the first and last time of each outstanding item."""
        for first, last in spans:
            self.counts["outstanding items"] += 1
            if not self.periods_of(first, last) & (self._disturbed | self._gaps):
                self._report(f"an edit of the times alone has made work outstanding: {first}")

    def check(self, until, spans, *, is_required):
        """Account for the periods from the first one that is owed until before that of `until`, given the outstanding items."""
        self.next_runs.expire()
        self.check_outstanding(spans)
        if not self.paid:
            self._report("nothing was paid")
            return
        listed = {period for span in spans for period in self.periods_of(*span)}
        explained = self._gaps | (listed if is_required else self._disturbed)
        if self._has_periods:
            self._check_periods(until, explained)
        else:
            self._check_gaps(until, explained)
        last = max(each.local for each in self._launches if each.name.startswith(PAYMENT))
        if not self.files[-1].between(last, last):
            self._report(f"the last payment does not have the time of the last file: {last}")

    def _check_periods(self, until, explained):
        unit = self.files[-1].unit
        for period in periods_between(unit, min(self._first_period, *self.paid), until.date())[:-1]:
            if period not in self.paid:
                self.counts["unpaid periods"] += 1
                if period not in explained:
                    self._report(f"the {unit} of {period} is neither paid nor outstanding")

    def _check_gaps(self, until, explained):
        times = sorted(each.local for each in self._launches if each.name.startswith(PAYMENT))
        for at, following in pairwise([*times, max(until, times[-1] + WEEK)]):
            weeks = set(periods_between("week", at.date(), following.date()))
            if at < self._inherited_at and len(weeks) == 2:
                continue  # 0.12.0 counted an interval's runs by calendar week
            if following - at < WEEK / 2 and not any(self._repeats[each] for each in weeks):
                self._report(f"a week was paid twice, for {at} and {following}")
            if following - at > 1.5 * WEEK and not weeks & explained:
                self._report(f"the weeks from {at} until {following} are neither paid nor outstanding")
