"""Judges a careless plan by the local dates that its jobs receive. It imports no product code and reads no tables.

An *account* is one kind of work with its own `once` id, under any name and with any arguments.
"""

import re
from collections import Counter
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from itertools import pairwise, takewhile
from typing import NamedTuple
from zoneinfo import ZoneInfo

from tests.explore.simulate.careless.timetable import UNITS, Timetable, period_of

TOMBSTONE = timedelta(days=30)
"""For how long the definition of a deleted schedule is certain to be kept."""
_LEFT_OUT_DATES = re.compile(r"no run is left for ([\d-]{10})(?: to ([\d-]{10}))?")
_LEFT_OUT_TIMES = re.compile(r"it no longer runs at (\S+Z), and next runs at (\S+Z)")


class Terms(NamedTuple):
    """What a deployment declares for all accounts. `per` is None without `once`. `max_runs` limits the first."""

    timetable: Timetable
    per: str | None
    max_runs: int | None = None

    @property
    def unit(self):
        """The period in which one payment is due."""
        return max(self.timetable.unit, self.per or "day", key=UNITS.index)


@dataclass
class Launch:
    """One attempt. A test has other parameters, and pays nobody. `per` is that of its `once`, if it had one."""

    account: str
    run_id: str
    day: date
    is_test: bool
    started_s: float
    triggered_s: float | None = None
    has_succeeded: bool = False
    per: str | None = None
    deleted_accounts: tuple[str, ...] = ()

    @property
    def is_manual(self):
        return self.triggered_s is not None


@dataclass
class Due:
    """An occurrence that a deployment called for.

    Attributes:
        is_omitted: an edit took it away, and gave its period no other.
        is_warned: the apply's warning named it.
        is_promised: its period is declared, so it must become outstanding in spite of the warning.
        is_excused: a pause or `max_runs` may have stopped it.
        paused_upstream: the account that it follows, if only a pause of that one or an earlier one stopped it.
    """

    account: str
    local: datetime
    per: str
    is_omitted: bool = False
    is_warned: bool = False
    is_promised: bool = False
    is_excused: bool = False
    paused_upstream: str | None = None

    def includes(self, day):
        return period_of(self.per, day) == period_of(self.per, self.local.date())

    def shares_week_with(self, launch):
        """Under `per = "week"`, a manual run replaces a monthly occurrence of its week, even in another month."""
        is_weekly = self.per == "month" and launch.is_manual and launch.per == "week"
        return is_weekly and period_of("week", launch.day) == period_of("week", self.local.date())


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
        triggers: when each manual run was triggered, by its ID.
        tests: the IDs of the runs that were triggered with other parameters.
        forced: those of the runs that were forced to make up for a failure.
        made_up: those of the failures whose period a forced run has paid since.
    """

    def __init__(self, now, report):
        self.counts, self._now, self._report = Counter(), now, report
        self.guarded, self.required, self.tests = set(), set(), set()
        self.triggers, self.forced, self.made_up = {}, set(), set()
        self._launches, self._dues, self._closed = [], [], []
        self._named = {}  # by run ID, the `per` and a date of the period that its trigger named
        self._resolved = []  # the account, `per` and dates of each resolved period, and whether it is done
        self._history = []  # each deployment's time and terms
        self._work_since_s = 0  # since when the names, arguments and `once` have been the same
        self._live = {}  # by account that is not deleted, the time up to which its dues are known
        self._last_terms = {}  # by account, also if it is deleted
        self._deleted_at = {}
        self._per_by_name = {}
        self._paused = {}  # by account, since when it or one of its upstreams is paused
        self._paused_upstreams = {}  # by account that is not paused itself, the stopped one that it follows
        self._replaced = {}  # by account, the `per` and period that a manual run had paid when `once` was removed

    def launches(self):
        return self._launches

    def has_launched(self, run_id):
        return any(each.run_id == run_id for each in self._launches)

    def current_launches(self, account):
        """Return the launches of the current period; none if `once` has been edited since the first deployment."""
        terms = self._history[-1][1]
        if terms.per is None or any(each.per != terms.per for _, each in self._history):
            return []
        period = period_of(terms.per, self._now().astimezone(ZoneInfo(terms.timetable.zone)).date())
        return [each for each in self._launches if each.account == account and period_of(terms.per, each.day) == period]

    def is_barred(self, item):
        """Return whether a waiting run can never launch, because another has launched in the current period."""
        if item.account not in self.guarded or item.run_id in self.forced or self.has_launched(item.run_id):
            return False
        self._advance()
        return any(self._is_in_period_of(item, each) for each in self.current_launches(item.account))

    def check_corrected(self, outstanding):
        """Check that the payment has no item left in the current period, if its corrected rerun has succeeded."""
        self._advance()
        for success in (each for each in self.current_launches("payment") if each.has_succeeded):
            self.counts["corrected reruns"] += 1
            for item in outstanding:
                is_payment = item.account == "payment" and item.run_id not in self.tests
                if is_payment and self._is_in_period_of(item, success):
                    self._report(f"a period is outstanding although its corrected rerun has paid it: {item}")

    def _is_in_period_of(self, item, launch):
        per = self._history[-1][1].per
        return {period_of(per, day) for day in self._days_of(item)} == {period_of(per, launch.day)}

    def launched(self, name, launch):
        """Check the first launch of a run against the other runs of its period."""
        per, launch.deleted_accounts = self._per_by_name[name], tuple(self._deleted_at)
        self._check_not_resolved(launch, per)
        earlier = [each for each in self._launches if each.account == launch.account]
        if own := [each for each in earlier if each.run_id == launch.run_id]:
            self.counts["reruns"] += 1
            if own[0].day != launch.day:
                self._report(f"a rerun of {launch.account} for {own[0].day} received {launch.day}")
            if launch.run_id in self.made_up:
                self._report(f"a failure was rerun after its period was paid: {launch.account} for {launch.day}")
        elif launch.run_id in self.forced:
            launch.per = per
        elif per is not None and launch.account in self.guarded:
            self.counts["periods taken"] += 1
            launch.per = per
            period = period_of(per, launch.day)
            for other in earlier:
                if period_of(per, other.day) == period:
                    runs = f"{other.run_id} for {other.day} and {launch.run_id} for {launch.day}"
                    self._report(f"invariant 35: a period was paid by two runs: the {per} of {launch.account}, {runs}")
            self._check_not_closed(launch, per)
        elif not launch.is_manual and launch.account in self._replaced:
            former_per, period = self._replaced[launch.account]
            if period_of(former_per, launch.day) == period:
                self._report(f"a replaced occurrence ran after `once` was removed: {launch.account} for {launch.day}")
        self._launches.append(launch)

    def named(self, run_id, per, day):
        """Record the period that a trigger has named."""
        self._named[run_id] = (per, day)
        self.counts["named periods triggered"] += 1

    def resolved_period(self, account, per, days, *, is_done):
        self._resolved.append((account, per, days, is_done))
        self.counts["named periods resolved"] += 1

    def _check_not_resolved(self, launch, per):
        """No run launches in a resolved period, and after `done` not even the rerun of its holder."""
        is_rerun = self.has_launched(launch.run_id)
        for account, resolved_per, days, is_done in self._resolved:
            is_same_period = (account, resolved_per) == (launch.account, per) and launch.day in days
            if is_same_period and (is_done or not is_rerun) and launch.run_id not in self.forced:
                self._report(f"a resolved period was paid: {launch.account} for {launch.day}")

    def _check_named_dates(self):
        for launch in (each for each in self._launches if each.run_id in self._named):
            per, day = self._named[launch.run_id]
            if period_of(per, launch.day) != period_of(per, day):
                self._report(f"a run for the {per} of {day} received {launch.day}")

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

    def deployed(self, terms, names, warnings, *, is_same_work):
        """Record an accepted apply.

        Args:
            names: of its schedules, by account.
            is_same_work: they have the names and arguments of the previous apply.
        """
        self._advance()
        self._history.append((self._now(), terms))
        is_redeclared = terms.per is not None and any(each.per != terms.per for _, each in self._history[-2:])
        if not is_same_work or is_redeclared:
            self._work_since_s = self._now().timestamp()
        for account, name in names.items():
            is_forgotten = self._now() - self._deleted_at.pop(account, self._now()) > TOMBSTONE
            if (old := self._last_terms.get(account)) is not None and not is_forgotten:
                self._dues += self._omitted(account, old, terms, warnings)
                self._follow_replaced(account, old, terms, is_same_work=is_same_work)
                self._withdraw_other_periods(account, terms)
            self._live[account], self._last_terms[account] = self._now(), terms
            self._per_by_name[name] = terms.per

    def _follow_replaced(self, account, old, new, *, is_same_work):
        """Note the period that a manual run has paid, for as long as the same work is due only once in it."""
        if not is_same_work or new.per is not None or new.timetable.unit != old.timetable.unit:
            self._replaced.pop(account, None)
        elif old.per == old.timetable.unit and account in self.guarded:
            period = period_of(old.per, self._now().astimezone(ZoneInfo(old.timetable.zone)).date())
            for each in self._launches:
                is_payment = each.account == account and each.is_manual and each.has_succeeded and not each.is_test
                if is_payment and each.triggered_s > self._work_since_s and period_of(old.per, each.day) == period:
                    self._replaced[account] = (old.per, period)
                    self.counts["replaced periods that lost `once`"] += 1

    def _omitted(self, account, old, new, warnings):
        """Yield the occurrences of the old terms whose periods the new ones would serve, had they come earlier."""
        if new.per is None or account not in self.guarded:
            return
        # If `per` is shorter than a trigger's period, a warning is enough.
        is_declared = all(UNITS.index(new.per) >= UNITS.index(each.timetable.unit) for each in (old, new))
        is_excused = self._may_have_ended(old) or self._may_have_ended(new)
        resumes = period_of(new.unit, next(new.timetable.after(self._now())).date())
        earlier = takewhile(lambda each: period_of(new.unit, each.date()) < resumes, old.timetable.after(self._now()))
        for local in earlier:
            if new.timetable.has_date_in(new.unit, period_of(new.unit, local.date())):
                is_warned = any(_is_named_in(each, local) for each in warnings)
                yield Due(
                    account,
                    local,
                    new.unit,
                    is_omitted=True,
                    is_warned=is_warned,
                    is_promised=is_declared,
                    is_excused=is_excused,
                )

    def _withdraw_other_periods(self, account, terms):
        for due in self._dues:
            if due.account != account or not due.is_omitted or due.local <= self._now():
                continue
            coming = terms.timetable.between(self._now(), due.local + timedelta(days=31))
            # The work has other periods now, or this one has an occurrence again, which is a due of its own.
            if due.per != terms.unit or any(due.includes(each.date()) for each in coming):
                due.is_promised = False

    def deleted(self, account, waiting):
        """Record a deletion. A time that an edit omitted is no longer due, unless the account returns before it.

        Args:
            waiting: its occurrences that wait for a worker or an upstream run. The deletion excuses them.
        """
        self._advance()
        self._closed += [(item, self._days_of(item), False) for item in waiting]
        self._live.pop(account, None)
        self._deleted_at.setdefault(account, self._now())

    def _drop_dues_while_deleted(self):
        now = self._now()
        self._dues = [each for each in self._dues if not self._deleted_at.get(each.account, now) < each.local <= now]

    def paused(self, accounts, waiting):
        """Record the pause of the first of these accounts. The others follow it. `waiting` is as for a deletion."""
        self._advance()
        self._closed += [(item, self._days_of(item), False) for item in waiting]
        self._paused_upstreams.pop(accounts[0], None)
        self._paused_upstreams |= {each: upstream for upstream, each in pairwise(accounts) if each not in self._paused}
        for account in accounts:
            self._paused.setdefault(account, self._now())

    def resumed(self):
        """Record the end of every pause."""
        self._advance()
        for due in self._dues:
            if due.account in self._paused and self._paused[due.account] <= due.local <= self._now():
                due.paused_upstream = None if due.is_excused else self._paused_upstreams.get(due.account)
                due.is_excused = True
        self._paused.clear()
        self._paused_upstreams.clear()

    def most_runs(self):
        """Return the highest count for `max_runs` that any account can have so far."""
        self._advance()
        return self._most_runs()

    def _most_runs(self):
        counts = Counter(each.account for each in self._dues if each.local <= self._now())
        return max(counts.values(), default=0) + len(self.triggers)

    def _may_have_ended(self, terms):
        return terms.max_runs is not None and self._most_runs() >= terms.max_runs

    def _advance(self):
        self._drop_dues_while_deleted()
        self._add_dues()
        # Every account shares the times of the first, and so its end.
        if self._history and (limit := self._history[-1][1].max_runs) is not None:
            since = self._history[-1][0]
            for account in self._live:
                dues = sorted((each for each in self._dues if each.account == account), key=lambda each: each.local)
                passed = [each for each in dues if since < each.local <= self._now()]
                beyond = min(self._most_runs() - limit, len(passed))
                for due in passed[len(passed) - beyond :] if beyond > 0 else ():
                    due.is_excused = True

    def _add_dues(self):
        for account, since in self._live.items():
            terms = self._last_terms[account]
            self._dues += [Due(account, local, terms.unit) for local in terms.timetable.between(since, self._now())]
            self._live[account] = self._now()

    def _days_of(self, item):
        """Return the local dates of an item's occurrences."""
        if item.run_id in self._named:
            return {each.day for each in self._launches if each.run_id == item.run_id} or {self._named[item.run_id][1]}
        dues = [] if item.is_manual else [each for each in self._dues if each.account == item.account]
        occurrences = [each for each in dues if not each.is_omitted and item.first <= each.local <= item.last]
        # An omitted time moves by a second if the new trigger has it too.
        omitted = [each for each in dues if each.is_omitted and abs((each.local - item.first).total_seconds()) <= 1]
        # If an edit has given its period an occurrence again, the item has that time by coincidence.
        served = [each.local.date() for each in dues if not each.is_omitted]
        omitted = [each for each in omitted if not any(map(each.includes, served))]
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
        closed += [(Item(account, None, None, None, is_manual=False), days) for account, _, days, _ in self._resolved]
        self._check_named_dates()
        for due in (each for each in self._dues if each.account in self.required):
            if self._is_paid(due):
                result = "paid"
            elif self._is_covered(due, listed):
                result = "outstanding"
            elif self._is_covered(due, closed):
                result = "closed"
            elif self._is_excused(due) and not self._follows_manual_payment(due):
                result = "paused or beyond max_runs"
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
        own = (each for each in payments if each.account == due.account)
        return any(due.includes(each.day) or due.shares_week_with(each) for each in own)

    def _is_excused(self, due):
        """An edit may have given an omitted period another occurrence, which a pause then stopped."""
        excused = (each for each in self._dues if each.account == due.account and each.is_excused)
        return any(each is due or (due.is_omitted and due.includes(each.local.date())) for each in excused)

    def _follows_manual_payment(self, due):
        """A pause excuses a dependant only because its upstream's work is not done. Under `once`, a trigger does it."""
        manual = (each for each in self._launches if each.is_manual and each.has_succeeded and not each.is_test)
        upstream = (each for each in manual if each.account == due.paused_upstream and each.per == due.per)
        followed = (each for each in upstream if due.account not in each.deleted_accounts)
        return not due.is_omitted and any(due.includes(each.day) for each in followed)

    def _is_covered(self, due, items):
        own = (days for item, days in items if item.account == due.account and item.run_id not in self.tests)
        return any(due.includes(day) for days in own for day in days)
