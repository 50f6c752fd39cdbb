"""Judges a payday plan by the dates that its jobs receive. It imports no product code and reads no tables."""

from collections import Counter
from copy import copy
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import NamedTuple

from tests.explore.simulate.careless.timetable import period_of
from tests.explore.simulate.paydays.forecast import Forecast, Payday

PAYROLL, PAYSLIPS = "payroll", "payslips"
QUEUE = timedelta(minutes=55)
"""For how long a run may wait behind the others of its day."""


@dataclass
class Launch:
    """One attempt, with the local nominal time and the moved time that its job received."""

    account: str
    run_id: str
    nominal: datetime
    shifted_to: datetime
    has_succeeded: bool | None = None

    @property
    def day(self):
        return self.nominal.date()


class Item(NamedTuple):
    """A run or a skipped range in the list of outstanding work."""

    account: str
    first: datetime
    last: datetime


class Debt(NamedTuple):
    """A payday that has fallen due, and what the cluster may do about it unasked.

    Attributes:
        since: when it could first start.
        may_start: it may launch.
        must_start: nothing is in its way.
        is_owed: it must be paid or outstanding.
        was_paused: nothing was recorded when it fell due, so a later edit may have placed it again.
        awaits_resumption: it is overdue, and the current pause still keeps it from being recorded.
    """

    payday: Payday
    since: datetime
    may_start: bool
    must_start: bool
    is_owed: bool = True
    was_paused: bool = False
    awaits_resumption: bool = False


class Bank:
    """Takes the money at every launch.

    Attributes:
        per: the period of `once`, or None.
        catch_up: the schedule's setting, with `window` as a timedelta.
    """

    def __init__(self, now, report):
        self.counts, self._now, self._report = Counter(), now, report
        self.per, self.catch_up, self.has_payslips, self.is_pruned = None, None, False, False
        self._repeated, self._warned = set(), set()  # dates before the creation
        self._forecast, self._debts, self._launches = Forecast(), {}, []
        self._history = []  # the terms of every accepted file
        self._requested, self._closed = set(), set()  # accounts and dates
        self._created_at, self._paused_at = None, None
        self._superseded = frozenset()  # dates of a new trigger whose periods keep the former one's paydays
        self._left_out = frozenset()  # excluded dates that a new `shift` left unmoved, and a later payday has passed
        self._lost = []  # the spans of history that restores have lost

    def launches(self):
        return self._launches

    def coming(self):
        self._advance()
        return list(self._forecast.coming.values())

    def is_paid(self, account, day):
        return any(each.has_succeeded for each in self._launches_of(account, day))

    def _launches_of(self, account, day):
        return [each for each in self._launches if (each.account, each.day) == (account, day)]

    def _advance(self, *, was_down=False):
        """Turn the paydays that have fallen due into debts."""
        for payday in self._forecast.take_due(self._now()):
            self._debts[payday.day] = self._debt_of(
                payday, self._now() if was_down or payday.is_overdue else payday.due
            )

    def _debt_of(self, payday, since):
        if self._paused_at is not None:
            # A pause excuses a payday that falls due during it, but not one that an edit moves into the past.
            is_owed = payday.is_overdue and (payday.due < self._paused_at or not payday.is_doubtful)
            awaits = payday.is_overdue and payday.is_carried
            awaits = awaits and not self._forecast.is_skipped_for_good(payday, self._forecast.terms)
            # A retiming leaves open whether a carried payday is owed, but does not keep it from catching up.
            return Debt(payday, since, is_owed or awaits, False, is_owed, was_paused=True, awaits_resumption=awaits)
        if not payday.has_day or any(start < payday.due <= end for start, end in self._lost):
            return Debt(payday, since, may_start=False, must_start=False)
        delay = since - payday.due
        is_restored = any(payday.due <= end for _, end in self._lost)
        catches_up = self.catch_up["policy"] == "all" and delay < self.catch_up["window"] - QUEUE and not is_restored
        # The lost cluster may have moved a date that this one leaves unmoved.
        may_be_lost = bool(self._lost) and payday.day <= self._forecast.unmoved_until
        must_start = (not delay or catches_up) and not payday.is_doubtful and not may_be_lost
        return Debt(payday, since, may_start=delay <= self.catch_up["window"], must_start=must_start)

    def deploying(self):
        """Return a function that undoes the next `deployed`. A run may launch before the reply to its apply."""
        self._advance()
        saved = copy(self._forecast), dict(self._debts), list(self._history), self._superseded, self._left_out

        def undo():
            self._forecast, self._debts, self._history, self._superseded, self._left_out = saved

        return undo

    def deployed(self, terms):
        """Record an apply, and return the paydays that it moves into the past."""
        self._history.append(terms)
        now = self._now()
        self._created_at = self._created_at or now
        self._place_overdue_again(terms)
        self._allow_later_hours(terms)
        known, unmoved_until = set(self._forecast.coming), self._forecast.unmoved_until
        passed_over = self._forecast.deploy(terms, now, self._debts.keys())
        added = self._forecast.coming.keys() - known
        self._supersede(added, terms.per)
        self._left_out |= {day for day in added if day <= min(unmoved_until, max(self._debts, default=date.min))}
        for day in passed_over:
            self._debts[day] = Debt(Payday(day, terms.time_on(day), now), now, False, False, is_owed=False)
        overdue = [each for each in self._forecast.coming.values() if each.is_overdue]
        self._advance()
        return overdue

    def _supersede(self, added, per):
        """Excuse the added dates that precede a payday which has fallen due, if their own period has had one too."""
        served, last = {period_of(per, day) for day in self._debts}, max(self._debts, default=date.min)
        self._superseded |= {day for day in added if day < last and period_of(per, day) in served}

    def _place_overdue_again(self, terms):
        """Follow the overdue paydays of the current pause. One that moves to the future is no longer a debt."""
        for day, debt in list(self._debts.items()):
            if not debt.awaits_resumption or self._launches_of(PAYROLL, day) or (PAYROLL, day) in self._closed:
                continue
            if self._forecast.is_skipped_for_good(debt.payday, terms):
                self._debts[day] = debt._replace(awaits_resumption=False)
            elif self._forecast.take_back(debt.payday, terms, self._now()):
                del self._debts[day]

    def _allow_later_hours(self, terms):
        """A pause excuses an occurrence, and not its date. A retiming may give that date one that is still to come."""
        for day, debt in list(self._debts.items()):
            is_excused = debt.was_paused and not debt.is_owed
            is_retimed = terms.is_nominal(day) and terms.time_on(day) != debt.payday.nominal
            has_passed = debt.payday.nominal <= self._now()
            if is_excused and is_retimed and has_passed and terms.time_on(day) > self._now():
                self._debts[day] = debt._replace(may_start=True)

    def _record_overdue(self):
        self._debts = {day: debt._replace(awaits_resumption=False) for day, debt in self._debts.items()}

    def check_warned(self, overdue, warnings):
        self.counts["paydays that an edit moved into the past"] += len(overdue)
        dates = [f"{each.nominal.astimezone(UTC):%Y-%m-%d}" for each in overdue]
        is_abridged = any(" more) " in each for each in warnings)
        if dates and not is_abridged and not any(day in warning for day in dates for warning in warnings):
            self._report(f"an apply moved a payday into the past without a warning: {overdue[0]}")

    def removed(self):
        self._advance()
        self._forecast.remove(self._now())
        self._record_overdue()
        self._advance()

    def paused(self):
        self._advance()
        self._paused_at = self._paused_at or self._now()

    def resuming(self, *, catches_up):
        self._advance()
        for day, debt in self._debts.items() if self._paused_at else ():
            if debt.since >= self._paused_at:
                self._debts[day] = debt._replace(since=self._now(), may_start=debt.may_start or catches_up)
        self._paused_at = None
        self._record_overdue()

    def going_down(self):
        self._advance()

    def coming_up(self):
        self._advance(was_down=True)

    def back_up(self):
        self._advance()
        return self._now(), copy(self._forecast)

    def restored(self, backup):
        """Return to the backup's forecast. What it places in lost history must not start any more."""
        self._advance()
        carried = self._forecast.carried()
        taken_at, self._forecast = backup
        coming = carried | self._forecast.coming
        self._forecast.coming = {day: each for day, each in coming.items() if day not in self._debts}
        self._forecast.restored_at = self._now()
        self._lost.append((taken_at, self._now()))
        self._advance()

    def requested(self, account, first, last):
        """Record a backfill or rerun. It must not start a payday that is still to come."""
        self._advance()
        for day in self._days_of(Item(account, first, last)) - self._forecast.coming.keys():
            self._requested |= {(account, day), (PAYSLIPS, day)}

    def warned_of_creation(self, item):
        """Record that a backfill has warned of times before the schedule's creation."""
        self._warned |= self._days_of(item)

    def check_offered(self, first, has_caution):
        """Check a printed backfill. Someone else may have paid a time before the first apply."""
        if self._created_at is not None and first < self._created_at:
            self.counts["printed backfills from before the creation"] += 1
            if not has_caution:
                self._report(f"a backfill from before the creation was printed without a caution: {first}")

    def resolved(self, item):
        self._closed |= {(item.account, day) for day in self._days_of(item)}

    def _days_of(self, item):
        """Return the nominal dates that any accepted file has in a range."""
        days = set()
        for terms in self._history:
            day = terms.date_of(item.first)
            while day <= terms.date_of(item.last):
                if terms.is_nominal(day) and item.first <= terms.time_on(day) <= item.last:
                    days.add(day)
                day += timedelta(days=1)
        return days

    def launched(self, launch):
        self._advance()
        self._check_first_of_period(launch)
        if launch.account == PAYSLIPS:
            self._check_follows_payment(launch)
        elif launch.day in self._forecast.coming:
            self._report(f"a payday was paid early: {self._forecast.coming[launch.day]}")
        elif (launch.account, launch.day) not in self._requested:
            self._check_time(launch)
        if (launch.account, launch.day) not in self._requested:
            self._check_order(launch)
        self._launches.append(launch)

    def _check_first_of_period(self, launch):
        per = self.per or "day"
        for other in self._launches:
            is_retry = other.run_id == launch.run_id and other.has_succeeded is False
            is_same = other.account == launch.account and period_of(per, other.day) == period_of(per, launch.day)
            if is_same and not is_retry and self._is_before_creation(launch):
                self._repeated.add(launch.day)
            elif is_same and not is_retry:
                self._report(
                    f"a payday was paid twice: the {per} of {launch.account}, for {other.day} and {launch.day}"
                )

    def _is_before_creation(self, launch):
        """Return whether a backfill asked for a time before the first apply, of which only `once` knows anything."""
        is_requested = (launch.account, launch.day) in self._requested
        return self.per is None and is_requested and launch.nominal < self._created_at

    def _check_follows_payment(self, launch):
        payments = self._launches_of(PAYROLL, launch.day)
        if not any(each.has_succeeded for each in payments) and (PAYROLL, launch.day) not in self._closed:
            self._report(f"payslips were sent before their payment: {launch.day}")
        elif (
            payments and (PAYSLIPS, launch.day) not in self._requested and payments[-1].shifted_to != launch.shifted_to
        ):
            self._report(f"payslips have another moved time than their payment: {launch}")

    def _check_time(self, launch):
        debt = self._debts.get(launch.day)
        if debt is None or not debt.may_start:
            self._report(f"a date was paid that should not start unasked: {launch.day}, {debt}")
        elif self._now() > debt.since + QUEUE and not debt.was_paused:
            self._report(f"a payday was paid late: {debt}")
        elif launch.shifted_to != debt.payday.due and not debt.was_paused:
            self._report(f"a job received the wrong moved time: {launch.shifted_to} for {debt.payday}")
        else:
            kind = "caught up" if debt.since > debt.payday.due else "on time"
            self.counts[f"payments {kind}, {'unmoved' if debt.payday.due == debt.payday.nominal else 'moved'}"] += 1

    def _check_order(self, launch):
        unasked = (each for each in self._launches if (each.account, each.day) not in self._requested)
        if later := [each.day for each in unasked if each.account == launch.account and each.day > launch.day]:
            self._report(f"paydays were paid out of order: {launch.account} for {launch.day} after {later[-1]}")

    def check(self, outstanding):
        """Account for each debt, given the outstanding items once every run has finished."""
        self._advance()
        for day in sorted(self._repeated - self._warned):
            self._report(f"a backfill from before the creation paid a date twice without a warning: {day}")
        listed = {(item.account, day) for item in outstanding for day in self._days_of(item)}
        for day, debt in self._debts.items():
            if debt.must_start and day not in self._left_out and not self._has_launch_in_period(day):
                self._report(f"a payday did not start on its day: {debt}")
            if debt.is_owed and day not in self._superseded | self._left_out:
                self._account_for(PAYROLL, day, listed)
            if self.has_payslips and self.is_paid(PAYROLL, day):
                self._account_for(PAYSLIPS, day, listed)
        for account, day in sorted(listed):
            debt = self._debts.get(day)
            may_be_lost = debt is not None and any(debt.payday.due <= end for _, end in self._lost)
            # Without `once`, a new hour gives a paid date a second occurrence, which a person has to resolve.
            may_be_surplus = self.per is None and len({each.hour for each in self._history}) > 1
            if self.is_paid(account, day) and not may_be_lost and not may_be_surplus:
                self._report(f"a paid date is outstanding: {account} for {day}")

    def check_not_needed(self, item, others, *, asks_to_check):
        """Check that a payday which is advised to be closed unpaid shares its period with work that may be done.

        Args:
            others: the outstanding items without that advice, each of which keeps its period open.
        """
        per = self._history[-1].per
        days = [each.day for each in self._launches if each.account == PAYROLL]
        days += [day for account, day in self._closed if account == PAYROLL]
        days += [day for each in others if each.account == PAYROLL for day in self._days_of(each)]
        for day in self._days_of(item):
            self.counts["paydays that were advised as not needed"] += 1
            # The cluster cannot rule out a payment in history that it has lost or pruned.
            unknown = [self._history[-1].date_of(end) for _, end in self._lost]
            unknown += [each for each in self._debts if self.is_pruned and each < day]
            if self.is_pruned and asks_to_check:  # that includes an excluded date, once its skip is pruned
                unknown += self._days_of(Item(PAYROLL, self._created_at, item.first)) - {day}
            if all(period_of(per, each) != period_of(per, day) for each in (*days, *unknown)):
                self._report(f"the only payday of an unpaid {per} is advised as not needed: {day}")

    def check_made_up(self, item):
        """Check that the printed command of an outstanding item has paid it."""
        paid = [each.day for each in self._launches if each.has_succeeded and each.account == item.account]
        for day in self._days_of(item) & self._debts.keys():
            self.counts["outstanding paydays that were made up"] += 1
            if not self._has_period(day, paid):
                self._report(f"the command of an outstanding payday did not pay it: {day}")

    def _has_launch_in_period(self, day):
        days = [each.day for each in self._launches if each.account == PAYROLL]
        return self._has_period(day, [*days, *(each for account, each in self._closed if account == PAYROLL)])

    def _has_period(self, day, days):
        return any(period_of(self.per or "day", each) == period_of(self.per or "day", day) for each in days)

    def _account_for(self, account, day, listed):
        paid = {(each.account, each.day) for each in self._launches if each.has_succeeded}
        for result, entries in (("paid", paid), ("outstanding", listed), ("resolved", self._closed)):
            if self._has_period(day, (each for owner, each in entries if owner == account)):
                self.counts[f"{account}: {result}"] += 1
                return
        self._report(f"a payday is neither paid nor outstanding: {account}, {self._debts[day]}")
