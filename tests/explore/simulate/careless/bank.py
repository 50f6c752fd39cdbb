"""Judges a careless plan by the local dates that its jobs receive. It imports no product code and reads no tables.

An *account* is one kind of work with its own `once` id, under any name and with any arguments.
"""

from collections import Counter
from dataclasses import dataclass, replace
from datetime import date, datetime, timedelta
from itertools import pairwise, takewhile
from typing import NamedTuple
from zoneinfo import ZoneInfo

from tests.explore.simulate.careless.timetable import UNITS, Timetable, period_of
from tests.explore.simulate.next_runs import NextRuns

PERIOD_DAYS = {"day": 1, "week": 7, "month": 31}
HALF_A_WEEK = timedelta(days=3.5)
TOMBSTONE = timedelta(days=30)
"""For how long the definition of a deleted schedule is certain to be kept."""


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
    """An occurrence that a deployment called for. Any payment in its period serves it.

    Attributes:
        times: the trigger that has it, without a `start`.
        is_displaced: an edit gave its period a time that had passed, or one before a `start`.
        is_waived: `--immediately` said that it leaves this period out, or the work no longer has such periods.
        is_excused: a pause, a deletion or `max_runs` may have stopped it.
        paused_upstream: the account that it follows, if only a pause of that one or an earlier one stopped it.
    """

    account: str
    local: datetime
    per: str
    times: Timetable
    is_displaced: bool = False
    is_waived: bool = False
    is_excused: bool = False
    paused_upstream: str | None = None

    def includes(self, day):
        return period_of(self.per, day) == period_of(self.per, self.local.date())

    def shares_week_with(self, launch):
        """Under `per = "week"`, any run replaces a monthly occurrence of its week, even in another month."""
        is_weekly = self.per == "month" and launch.per == "week"
        return is_weekly and period_of("week", launch.day) == period_of("week", self.local.date())


class Item(NamedTuple):
    """A run or a skipped range, as the operator sees it in a list."""

    account: str
    run_id: str | None
    first: datetime
    last: datetime
    is_manual: bool


def _keeps_only_the_gap(old, new):
    """Return whether an edit changes the times of an interval of several days. Date plans check the gap."""
    return replace(old, start=None) != replace(new, start=None) and not (old.has_periods and new.has_periods)


def _dues_of(account, timetable, per, times, **flags):
    return [Due(account, local, per, replace(timetable, start=None), **flags) for local in times]


class Bank:
    """Takes the money at every launch.

    Attributes:
        guarded: the accounts that declare `once`.
        required: those that are required.
        triggers: when each manual run was triggered, by its ID.
        tests: the IDs of the runs that were triggered with other parameters.
        forced: those of the runs that were forced to make up for a failure.
        made_up: those of the failures whose period a forced run has paid since.
        is_plain: the schedules have no `once`, and `Terms.per` is the period of their trigger.
        printed: the local times of the coming runs that applies printed, and of those whose periods were named.
        next_runs: is told of each launch.
    """

    def __init__(self, now, report):
        self.counts, self._now, self._report = Counter(), now, report
        self.guarded, self.required, self.tests = set(), set(), set()
        self.triggers, self.forced, self.made_up = {}, set(), set()
        self.is_plain, self.printed = False, set()
        self._launches, self._dues, self._closed = [], [], []
        self.next_runs = NextRuns(now, report, self.counts)
        self._missed = []  # the dues that nobody is owed, such as those of deleted accounts
        self._skipped_until = now()  # a former time that a restore skips has passed, so no new time precedes it
        self._first_printed = now()  # by the latest apply that printed any; the cutover withholds earlier new times
        self._repeats = set()  # the dates whose periods `--immediately` said that it repeats
        self._named = {}  # by run ID, the `per` and a date of the period that its trigger named
        self._resolved = []  # the account, `per` and dates of each resolved period, and whether it is done
        self._history = []  # each deployment's time and terms
        self._work_since_s = 0  # since when the names, arguments and `once` have been the same
        self._known_until = {}  # by account, the time up to which its dues are known
        self._last_terms = {}  # by account, also if it is deleted
        self._deleted_at, self._returned_at = {}, {}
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
            is_announced = any(period_of(per, day) == period for day in self._repeats)
            for other in earlier:
                may_repeat = is_announced or self._are_an_interval_apart(other, launch)
                if period_of(per, other.day) == period and not may_repeat:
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

    def deployed(self, terms, names, *, is_same_work):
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
        has_new_root = next(iter(names.values())) not in self._per_by_name  # the others take their times from it
        for account, name in names.items():
            absence = self._now() - self._deleted_at.pop(account, self._now())
            if absence or name not in self._per_by_name:
                self._returned_at[account] = self._now()
            if (old := self._last_terms.get(account)) is not None and absence <= TOMBSTONE:
                is_new = absence and (has_new_root or name not in self._per_by_name)
                if is_new:
                    self._withdraw_former_times(account, old)
                elif absence.days < max(PERIOD_DAYS[each.timetable.unit] for each in (old, terms)):
                    self._dues += self._displaced(account, old, terms)
                self._follow_replaced(account, old, terms, is_same_work=is_same_work)
                self._withdraw_other_periods(account, terms)
            self._known_until[account], self._last_terms[account] = self._now(), terms
            self._per_by_name[name] = terms.per

    def announced(self, runs, skipped):
        """Record the next runs that an apply printed, and the former time that it skips. No other may launch sooner."""
        self._skipped_until = skipped or self._skipped_until
        self.next_runs.withdraw()
        self.next_runs.announced(runs)
        if runs:  # a `start` can be removed without a new announcement
            self._first_printed = self._now() if self._history[-1][1].timetable.start else runs[0]
        for at in runs:
            for _, terms in reversed(self._history):
                if times := terms.timetable.between(at - timedelta(seconds=1), at):
                    self.printed.update(times)
                    self._bring_back(terms.timetable, times)
                    break

    def _bring_back(self, timetable, times):
        """Record a printed time of an earlier file. A pause or a deletion that stops it excuses its period."""
        latest = self._history[-1][1]
        for account in self._live if timetable != latest.timetable else ():
            if not any(each.account == account and each.local in times for each in self._dues):
                self._dues += _dues_of(account, timetable, latest.unit, times, is_displaced=True, is_waived=True)

    def immediately(self, repeats, gaps):
        """Record the periods that `--immediately` said that it repeats and leaves out. `once` still holds."""
        self.counts["immediate edits"] += 1
        self._repeats.update(day for each in repeats for day in each.days if self.is_plain)
        for due in self._dues:
            due.is_waived |= due.is_displaced and any(due.local.date() in each.days for each in gaps)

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

    def _displaced(self, account, old, new):
        """Return the occurrences of the old terms whose periods the new ones would serve, had they come earlier."""
        passed = [each for each in self._dues if each.account == account and not each.is_displaced]
        is_replaced = bool(passed) and passed[-1].times.rhythm != old.timetable.rhythm  # before it made a difference
        if is_replaced or _keeps_only_the_gap(old.timetable, new.timetable):
            return []
        resumes = period_of(new.unit, next(new.timetable.after(self._now())).date())
        earlier = takewhile(lambda each: period_of(new.unit, each.date()) < resumes, old.timetable.after(self._now()))
        planned = (each for each in earlier if each >= self._first_printed)
        times = [each for each in planned if self._has_time_in(new.timetable, new.unit, each.date())]
        is_excused = self._may_have_ended(old) or self._may_have_ended(new)
        return _dues_of(account, old.timetable, new.unit, times, is_displaced=True, is_excused=is_excused)

    def _has_time_in(self, timetable, per, day):
        """Return whether a trigger is due in a date's period, whatever its `start`. Nothing precedes the creation."""
        return any(each > self._history[0][0] for each in timetable.times_in(per, period_of(per, day)))

    def _withdraw_former_times(self, account, old):
        """A new schedule does not wait for the cutover of a deleted one. The dates that a `start` removed stay owed."""
        since = max(self._now(), old.timetable.start or self._now())
        for due in self._dues:
            due.is_waived |= due.account == account and due.is_displaced and due.local >= since

    def _withdraw_other_periods(self, account, terms):
        for due in self._dues:
            if due.account == account and due.is_displaced and due.local > self._now():
                due.is_waived |= not self._has_time_in(terms.timetable, due.per, due.local.date())

    def deleted(self, account, waiting):
        """Record a deletion. A time that an edit displaced is no longer due, unless the account returns before it.

        Args:
            waiting: its occurrences that wait for a worker or an upstream run. The deletion excuses them.
        """
        self._advance()
        self._closed += [(item, self._days_of(item), False) for item in waiting]
        self._deleted_at.setdefault(account, self._now())

    def _drop_dues_while_deleted(self):
        now, dues, self._dues = self._now(), self._dues, []
        for due in dues:
            is_missed = self._deleted_at.get(due.account, now) < due.local <= now
            (self._missed if is_missed else self._dues).append(due)

    @property
    def _live(self):
        return [account for account in self._known_until if account not in self._deleted_at]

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
        scheduled = {each.day for each in self._launches if not each.is_manual}
        backfilled = scheduled - {each.local.date() for each in self._dues}  # such as a day before the creation
        return max(counts.values(), default=0) + len(self.triggers) + len(backfilled)

    def _may_have_ended(self, terms):
        return terms.max_runs is not None and self._most_runs() >= terms.max_runs

    def _advance(self):
        self._add_dues()
        self._drop_dues_while_deleted()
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
        for account, since in self._known_until.items():
            terms = self._last_terms[account]
            for due in _dues_of(account, terms.timetable, terms.unit, terms.timetable.between(since, self._now())):
                self._dues.append(replace(due, is_waived=due.local < self._skipped_until))
            # The skips of a `start` may use up the limit, and a deletion or a pause excuses its times too.
            is_stopped = account in self._deleted_at or account in self._paused
            if terms.timetable.start is not None and (terms.max_runs is not None or is_stopped):
                omitted = replace(terms.timetable, start=None).between(since, min(terms.timetable.start, self._now()))
                self._missed += _dues_of(account, terms.timetable, terms.unit, omitted)
            self._known_until[account] = self._now()

    def _days_of(self, item):
        """Return the local dates of an item's occurrences."""
        if item.run_id in self._named:
            return {each.day for each in self._launches if each.run_id == item.run_id} or {self._named[item.run_id][1]}
        dues = [] if item.is_manual else [each for each in self._dues if each.account == item.account]
        # An omitted time moves by a second if the new trigger has it too.
        margin = timedelta(seconds=1)
        # The replacement of an edit brings back a time that was never a due, and a named period keeps its own.
        times = [*(each.local for each in dues), *(self.printed if dues else ())]
        if days := {each.date() for each in times if item.first - margin <= each <= item.last + margin}:
            return days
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
                result = "excused"
            elif due.is_waived or self._is_overtaken(due) or self._is_too_soon(due):
                result = "waived"
            else:
                result = "lost"
                kind = "a displaced period" if due.is_displaced else "a due period"
                self._report(f"{kind} is not paid, outstanding or closed: {due}")
            self.counts[f"{'displaced' if due.is_displaced else 'due'} periods: {result}"] += 1
        # Skipping everything would pass the checks above.
        for account in self._live:
            last = max((each for each in self._dues if each.account == account), key=lambda each: each.local)
            if not self._is_paid(last):
                self._report(f"payments do not resume after the last action: {last}")

    def is_before_return(self, item):
        """Return whether an item's account has since been revived, or got a new name."""
        return item.last < self._returned_at[item.account]

    def check_omitted(self, items):
        """Check the items that an edit made outstanding. Only a `start` may do that."""
        ends = [at for at, _ in self._history[1:]] + [self._now()]
        starts = [
            (at, min(terms.timetable.start or at, end)) for (at, terms), end in zip(self._history, ends, strict=True)
        ]
        for item in items:
            if not any(since <= item.last and item.first <= until for since, until in starts):
                self._report(f"an edit of the times alone has made work outstanding: {item}")

    def _is_paid(self, due):
        payments = (each for each in self._launches if each.has_succeeded and not each.is_test)
        own = (each for each in payments if each.account == due.account)
        of_period = [each for each in self._dues if each.account == due.account and due.includes(each.local.date())]
        times = of_period if due.is_displaced else [due]
        return any(due.includes(each.day) or any(time.shares_week_with(each) for time in times) for each in own)

    def _is_excused(self, due):
        """A period stays excused if its time was stopped, whichever time an edit gave it before or afterwards."""
        stopped = (*self._missed, *(each for each in self._dues if each.is_excused))
        own = (each for each in stopped if each.account == due.account and due.includes(each.local.date()))
        return any(each is due or due.is_displaced or each.times != due.times for each in own)

    def _is_overtaken(self, due):
        """Return whether a later date had already fallen due in another zone. Dates never go back."""
        earlier = (
            each for each in (*self._dues, *self._missed) if each.account == due.account and each.local < due.local
        )
        return any(each.local.date() > due.local.date() and not each.is_displaced for each in earlier)

    def _is_too_soon(self, due):
        """Return whether a time of another trigger is less than half an interval before it, or takes its place."""
        others = (each for each in (*self._dues, *self._missed) if _keeps_only_the_gap(each.times, due.times))
        earliest = -HALF_A_WEEK if due.is_displaced else timedelta(0)
        return any(earliest < due.local - each.local < HALF_A_WEEK for each in others)

    def _are_an_interval_apart(self, first, second):
        has_interval = any(not terms.timetable.has_periods for _, terms in self._history)
        return self.is_plain and has_interval and abs(second.day - first.day) >= HALF_A_WEEK - timedelta(days=1)

    def _follows_manual_payment(self, due):
        """A pause excuses a dependant only because its upstream's work is not done. Under `once`, a trigger does it."""
        manual = (each for each in self._launches if each.is_manual and each.has_succeeded and not each.is_test)
        upstream = (each for each in manual if each.account == due.paused_upstream and each.per == due.per)
        followed = (each for each in upstream if due.account not in each.deleted_accounts)
        return not due.is_displaced and any(due.includes(each.day) for each in followed)

    def _is_covered(self, due, items):
        """An occurrence that `once` skips for a failed run of its week has no item beside that run's."""
        own = [(item, days) for item, days in items if item.account == due.account and item.run_id not in self.tests]
        holders = {each.run_id for each in self._launches if due.shares_week_with(each)}
        return any(item.run_id in holders or any(map(due.includes, days)) for item, days in own)
