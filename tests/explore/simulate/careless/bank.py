"""Judges a careless plan by the local dates that its jobs receive. It imports no product code and reads no tables.

An *account* is one kind of work with its own `once` id, under any name and with any arguments.
"""

import re
from collections import Counter
from dataclasses import dataclass
from datetime import date, datetime
from itertools import takewhile
from typing import NamedTuple
from zoneinfo import ZoneInfo

from tests.explore.simulate.careless.timetable import UNITS, Timetable, period_of

_LEFT_OUT_DATES = re.compile(r"no run is left for ([\d-]{10})(?: to ([\d-]{10}))?")
_LEFT_OUT_TIMES = re.compile(r"it no longer runs at (\S+Z), and next runs at (\S+Z)")


class Terms(NamedTuple):
    """What a deployment declares for all accounts. `per` is None before they adopt `once`."""

    timetable: Timetable
    per: str | None

    @property
    def unit(self):
        """The period in which one payment is due."""
        return max(self.timetable.unit, self.per or "day", key=UNITS.index)


@dataclass
class Launch:
    """One attempt. A test has other parameters, and pays nobody."""

    account: str
    run_id: str
    day: date
    is_test: bool
    started_s: float
    has_succeeded: bool = False


@dataclass
class Due:
    """An occurrence that a deployment called for.

    Attributes:
        is_omitted: an edit took it away, and gave its period no other.
        is_warned: the apply's warning named it.
        is_promised: it is the first that its edit omitted, so it must become outstanding in spite of the warning.
    """

    account: str
    local: datetime
    per: str
    is_omitted: bool = False
    is_warned: bool = False
    is_promised: bool = False

    def includes(self, day):
        return period_of(self.per, day) == period_of(self.per, self.local.date())


class Item(NamedTuple):
    """A run or a skipped range, as the operator sees it in a list."""

    account: str
    run_id: str | None
    first: datetime
    last: datetime
    is_manual: bool


def _is_named_in(warning, local):
    """Return whether an apply's warning says that this time is left out."""
    if dates := _LEFT_OUT_DATES.search(warning):
        return dates[1] <= local.date().isoformat() <= (dates[2] or dates[1])
    times = _LEFT_OUT_TIMES.search(warning)
    return bool(times) and datetime.fromisoformat(times[1]) <= local < datetime.fromisoformat(times[2])


class Bank:
    """Takes the money at every launch.

    Attributes:
        guarded: the accounts that declare `once`.
        required: those that are required.
        tests: the IDs of the runs that were triggered with other parameters.
    """

    def __init__(self, now, report):
        self.counts, self._now, self._report = Counter(), now, report
        self.guarded, self.required, self.tests = set(), set(), set()
        self._launches, self._dues, self._closed = [], [], []
        self._history = []  # each deployment's time and terms
        self._live = {}  # by account that is not deleted, the time up to which its dues are known
        self._last_terms = {}  # by account, also if it is deleted
        self._per_by_name, self._names = {}, {}

    def launches(self):
        return self._launches

    def has_launched(self, run_id):
        return any(each.run_id == run_id for each in self._launches)

    def launched(self, name, launch):
        """Check the first launch of a run against the other runs of its period."""
        per = self._per_by_name[name]
        earlier = [each for each in self._launches if each.account == launch.account]
        if own := [each for each in earlier if each.run_id == launch.run_id]:
            self.counts["reruns"] += 1
            if own[0].day != launch.day:
                self._report(f"a rerun of {launch.account} for {own[0].day} received {launch.day}")
        elif per is not None and launch.account in self.guarded:
            self.counts["periods taken"] += 1
            period = period_of(per, launch.day)
            for other in earlier:
                if period_of(per, other.day) == period:
                    runs = f"{other.run_id} for {other.day} and {launch.run_id} for {launch.day}"
                    self._report(f"invariant 35: a period was paid by two runs: the {per} of {launch.account}, {runs}")
            self._check_not_closed(launch, per)
        self._launches.append(launch)

    def _check_not_closed(self, launch, per):
        for item, days, is_done in self._closed:
            is_other_occurrence = item.account == launch.account and item.run_id != launch.run_id and not item.is_manual
            is_in_period = {period_of(per, day) for day in days} == {period_of(per, launch.day)}
            if is_done and is_other_occurrence and is_in_period:
                self._report(f"a period that was paid by hand was paid again: {launch.account} for {launch.day}")

    def closed(self, item, *, is_done=False):
        """Record that a person has cancelled or resolved work."""
        self._advance()
        self._closed.append((item, self._days_of(item), is_done))
        self.counts["items closed by a person"] += 1

    def deployed(self, terms, names, warnings):
        """Record an accepted apply.

        Args:
            names: of its schedules, by account.
        """
        self._advance()
        self._history.append((self._now(), terms))
        is_renamed, self._names = names != self._names, names
        for account, name in names.items():
            if (old := self._last_terms.get(account)) is not None:
                self._dues += self._omitted(account, old, terms, warnings, is_renamed=is_renamed)
                self._promise_only_the_first(account, terms)
            self._live[account], self._last_terms[account] = self._now(), terms
            self._per_by_name[name] = terms.per

    def _omitted(self, account, old, new, warnings, *, is_renamed):
        """Yield the occurrences of the old terms whose periods the new ones would serve, had they come earlier."""
        if new.per is None or account not in self.guarded:
            return
        # If `per` is shorter than a trigger's period, only the checks for work without `once` apply. They know no
        # `id`, and so need not follow a new name.
        is_declared = all(UNITS.index(new.per) >= UNITS.index(each.timetable.unit) for each in (old, new))
        if not is_declared and (is_renamed or old.timetable.unit != new.timetable.unit):
            return
        resumes = period_of(new.unit, next(new.timetable.after(self._now())).date())
        earlier = takewhile(lambda each: period_of(new.unit, each.date()) < resumes, old.timetable.after(self._now()))
        is_first = True
        for local in earlier:
            if new.timetable.has_date_in(new.unit, period_of(new.unit, local.date())):
                is_warned = any(_is_named_in(each, local) for each in warnings)
                is_promised = is_first and is_declared
                yield Due(account, local, new.unit, is_omitted=True, is_warned=is_warned, is_promised=is_promised)
                is_first = False

    def _promise_only_the_first(self, account, terms):
        """If several edits have omitted coming periods, the earliest becomes outstanding. Warnings name the others."""
        resumes = next(terms.timetable.after(self._now())).date()
        coming = (
            each for each in self._dues if each.account == account and each.is_promised and each.local > self._now()
        )
        omitted = [each for each in coming if each.local.date() < period_of(each.per, resumes)]
        for due in sorted(omitted, key=lambda each: each.local)[1:]:
            due.is_promised = False

    def deleted(self, account, waiting):
        """Record a deletion. The times that an edit omitted and that are yet to come are no longer due.

        Args:
            waiting: its occurrences that wait for a worker or an upstream run. The deletion excuses them.
        """
        self._advance()
        self._closed += [(item, self._days_of(item), False) for item in waiting]
        self._live.pop(account, None)
        self._dues = [each for each in self._dues if each.account != account or each.local <= self._now()]

    def _advance(self):
        for account, since in self._live.items():
            terms = self._last_terms[account]
            self._dues += [Due(account, local, terms.unit) for local in terms.timetable.between(since, self._now())]
            self._live[account] = self._now()

    def _days_of(self, item):
        """Return the local dates of an item's occurrences."""
        dues = [] if item.is_manual else [each for each in self._dues if each.account == item.account]
        occurrences = [each for each in dues if not each.is_omitted and item.first <= each.local <= item.last]
        # An omitted time moves by a second if the new trigger has it too.
        omitted = [each for each in dues if each.is_omitted and abs((each.local - item.first).total_seconds()) <= 1]
        if occurrences or omitted:
            return {each.local.date() for each in occurrences or omitted}
        # A manual run has the zone of its time. A backfill of a time that was never due has that of any later one.
        zones = [terms.timetable.zone for at, terms in self._history if at <= item.first][-1:]
        if not item.is_manual:
            zones += [terms.timetable.zone for at, terms in self._history if at > item.first]
        return {item.first.astimezone(ZoneInfo(zone)).date() for zone in zones}

    def check(self, outstanding):
        """Account for each due period of required work, given the outstanding items after a long calm."""
        self._advance()
        listed = [(item, self._days_of(item)) for item in outstanding]
        closed = [(item, days) for item, days, _ in self._closed]
        for due in (each for each in self._dues if each.account in self.required):
            if self._is_paid(due):
                result = "paid"
            elif self._is_covered(due, listed):
                result = "outstanding"
            elif self._is_covered(due, closed):
                result = "closed"
            elif due.is_warned and not due.is_promised:
                result = "named in a warning"
            else:
                result = "lost"
                kind = "an omitted period" if due.is_omitted else "a due period"
                self._report(f"{kind} is not paid, outstanding or closed: {due}")
            self.counts[f"{'omitted' if due.is_omitted else 'due'} periods: {result}"] += 1
        # Skipping everything would pass the checks above.
        for account in self._live:
            last = max((each for each in self._dues if each.account == account), key=lambda each: each.local)
            if not self._is_paid(last):
                self._report(f"payments do not resume after the last action: {last}")

    def _is_paid(self, due):
        payments = (each for each in self._launches if each.has_succeeded and not each.is_test)
        return any(each.account == due.account and due.includes(each.day) for each in payments)

    def _is_covered(self, due, items):
        own = (days for item, days in items if item.account == due.account and item.run_id not in self.tests)
        return any(due.includes(day) for days in own for day in days)
