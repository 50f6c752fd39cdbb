"""Judges a payday plan by the dates that its jobs receive. It imports no product code and reads no tables."""

from collections import Counter
from copy import copy
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from tests.explore.simulate.careless.timetable import period_of
from tests.explore.simulate.paydays.forecast import Forecast, Pause, Payday, moved
from tests.explore.simulate.paydays.terms import DAY, MAX_MOVE_DAYS, dates_from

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
    """

    payday: Payday
    since: datetime
    may_start: bool = False
    must_start: bool = False


@lru_cache
def _last_due(terms, moment):
    """Return the last nominal date that a file makes due by a moment."""
    nearby = dates_from(terms.date_of(moment) - timedelta(MAX_MOVE_DAYS), 2 * MAX_MOVE_DAYS + 1)
    paydays = (moved(terms, day, terms.time_on(day)) for day in filter(terms.is_nominal, nearby))
    return max((each.day for each in paydays if each.due <= moment), default=date.min)


class Bank:
    """Takes the money at every launch.

    Attributes:
        per: the period of `once`, or None.
        catch_up: the schedule's setting, with `window` as a timedelta.
    """

    def __init__(self, now, report):
        self.counts, self._now, self._report = Counter(), now, report
        self.per, self.catch_up, self.has_payslips, self.is_pruned = None, None, False, False
        self._held = None  # the launches during an apply
        self._repeated, self._warned = set(), set()  # dates before the creation
        self._forecast, self._debts, self._launches = Forecast(), {}, []
        self._history = []  # the terms of every accepted file
        self._requested, self._closed = set(), set()  # accounts and dates
        self._created_at = None
        self._excused = set()  # dates that a pause covered
        self._revocable = []  # the paydays among those that a catch-up would still owe
        self._left_out = frozenset()  # unmoved dates that an edit finds behind a payday that has passed
        self._reopened = frozenset()  # dates that a late `shift` skipped, and whose holiday was then withdrawn
        self._vacated = {}  # by period that a new `shift` left without a payday, its former and its new nominal times
        self._restores = []  # the time of each, and the position in `_history` of the file in its backup
        self._superseded_until = date.min  # the last former payday whose period a lost edit may have paid

    def launches(self):
        return self._launches

    def coming(self):
        self._advance()
        return list(self._forecast.coming.values())

    def is_paid(self, account, day):
        return any(each.has_succeeded for each in self._launches_of(account, day))

    def _launches_of(self, account, day):
        return [each for each in self._launches if (each.account, each.day) == (account, day)]

    def _advance(self, *, is_late=False):
        """Turn the paydays that have fallen due into debts. With `is_late`, none of them could start before now."""
        now, pause = self._now(), self._forecast.pause
        if pause is not None and pause.until is not None and pause.until <= now:
            self._end_pause(pause.until)
        if self._forecast.pause is not None:
            return
        paydays = self._forecast.take(lambda each: each.due <= now)
        # Dates are decided in order, so one without a business day does not wait for its own time.
        last_day = max((each.day for each in paydays), default=date.min)
        self._owe_without_run(lambda each: not each.can_run and each.day < last_day)
        latest = max((each.due for each in paydays if each.can_run), default=None)
        for payday in paydays:
            self._debts[payday.day] = self._debt_of(payday, now if is_late else payday.due, payday.due == latest)

    def _debt_of(self, payday, since, is_latest):
        if not payday.can_run or any(payday.due <= restored_at for restored_at, _ in self._restores):
            return Debt(payday, since)
        delay, window = since - payday.due, self.catch_up["window"]
        catches_up = {"all": True, "latest": is_latest, "none": False}[self.catch_up["policy"]]
        is_in_time = not delay or (catches_up and delay < window - QUEUE)
        is_held_back = payday.day in self._reopened or payday.day <= self._doubted_until()
        return Debt(payday, since, may_start=delay <= window, must_start=is_in_time and not is_held_back)

    def _doubted_until(self):
        """Return the last date that a file from the backup onwards makes due before a restore. It may have been paid."""
        days = (_last_due(terms, at) for at, position in self._restores for terms in self._history[position:])
        return max([self._superseded_until, *days])

    def _excuse_covered(self, end, is_final=lambda _: True):
        covered = self._forecast.take(lambda each: self._forecast.is_covered(each, end) and is_final(each))
        self._excused.update(each.day for each in covered)
        return covered

    def _end_pause(self, end):
        """Apply the manual's rule: a payday is excused, or is outstanding, unless it is still to come."""
        self._excuse_covered(end)
        self._revocable = []
        self._owe_without_run(lambda each: each.due <= end)
        start, self._forecast.pause = self._forecast.pause.start, None
        vacated = self._vacated.items()
        self._vacated = {period: times for period, times in vacated if not any(start < each <= end for each in times)}

    def _owe_without_run(self, is_stopped):
        """Expect the coming paydays that a predicate selects to become outstanding instead of running."""
        for payday in self._forecast.take(is_stopped):
            self._debts[payday.day] = Debt(payday, self._now())

    def deploying(self):
        """Hold launches until `answered`. A run may launch before the reply to its apply."""
        self._advance()
        self._held = []

    def answered(self):
        held, self._held = self._held, None
        for launch in held:
            self.launched(launch)

    def deployed(self, terms, listed):
        """Record an apply, and return the paydays that it moves into the past.

        Args:
            listed: the local nominal times that `next` then lists, each with the reason for its skip.
        """
        now, forecast = self._now(), self._forecast
        former, doubted_until = forecast.terms or terms, self._doubted_until()
        self._history.append(terms)
        self._created_at = self._created_at or now
        if None in (terms.shift, former.shift):  # the paydays of the pause so far no longer move
            self._revocable = self._revocable + self._excuse_covered(now)
        if terms.shift is former.shift is None and not terms.has_times_of(former):
            self._revocable = []  # after a change of times during a pause, the manual asks for a backfill instead
        if terms.shift is None:
            self._owe_without_run(lambda each: min(each.nominal, each.due) <= now and not terms.is_open(each.day))
        if forecast.terms is None:
            forecast.retime(terms, now, ())
        elif not terms.has_times_of(former):
            self._retime(terms, listed)

        before, unshifted_until = forecast.coming, forecast.unshifted_until
        forecast.deploy(terms, now, self._debts.keys(), self._doubted_until(), self._superseded_until)
        added = forecast.coming.keys() - before.keys()
        last_due = max([*self._debts, *self._excused], default=date.min)
        self._left_out |= {day for day in added if day <= min(last_due, unshifted_until)}
        vacated_times = {at for times in self._vacated.values() for at in times}
        unshifted = {day for day in added if day <= unshifted_until}
        self._reopened |= {day for day in unshifted if forecast.coming[day].nominal in vacated_times}
        self._note_vacated(before, is_exclusion=not (terms.shift and not former.shift))
        end = (forecast.pause and forecast.pause.until) or now
        due = [each for each in forecast.coming.values() if each.due <= now and not forecast.is_covered(each, end)]
        self._advance(is_late=True)
        return [each for each in due if each.day > doubted_until and before.get(each.day, each).due > end]

    def _retime(self, terms, listed):
        """Adopt the times that `next` lists, if they give each period as many paydays as the file does."""
        now, forecast = self._now(), self._forecast
        lost = {each.date() for each, skipped in listed.items() if skipped in {"restored", "decided"}}
        listed = [each for each in listed if each < now + 3 * MAX_MOVE_DAYS * DAY]
        nearby = dates_from(terms.date_of(now) - MAX_MOVE_DAYS * DAY, 2 * MAX_MOVE_DAYS + 1)
        own = [moved(terms, day, terms.time_on(day)) for day in nearby if terms.is_nominal(day)]
        planned = [
            moved(rules, each.date(), each)
            for each in forecast.times
            if each.date() in nearby
            for rules in (forecast.terms, terms)
        ]
        passed = [
            each.day for each in (*own, *planned, *forecast.coming.values()) if min(each.nominal, each.due) <= now
        ]
        decided = [*self._debts, *self._excused, *self._reopened, forecast.unshifted_until, self._doubted_until()]
        current = period_of(terms.per, max([*passed, *decided]))
        # A replaced edit can bring back another time of a lost date, and `next` then lists that one as skipped.
        early = [each for each in forecast.times if each > now and each.date() in self._debts.keys() - lost]
        forecast.retime(terms, now, list(map(self._with_zone, listed)))
        for former in (each for each in forecast.times if each > now and not terms.has_time(each)):
            self.counts["former paydays that stayed"] += 1
            if period_of(terms.per, former.date()) > current:
                self._report(f"a former payday stays, although its period has not begun: {former}")
            if former.date() in lost and period_of(terms.per, former.date()) <= self._doubted_until():
                self._superseded_until = max(self._superseded_until, former.date())
        self._check_periods(terms, {*forecast.times, *early}, listed[-1].date())

    def _with_zone(self, local):
        for terms in reversed(self._history):
            if terms.has_time(local):
                return terms.time_on(local.date())
        self._report(f"`next` lists a time that no file has: {local}")
        return local

    def _check_periods(self, terms, times, last_day):
        """Every file of a plan has the same number of paydays in a period. The first period began before the plan."""
        first_day = self._history[0].date_of(self._created_at)
        days = dates_from(first_day - MAX_MOVE_DAYS * DAY, (last_day - first_day).days + 2 * MAX_MOVE_DAYS)
        asked = Counter(period_of(terms.per, day) for day in days if terms.is_nominal(day))
        planned = Counter(period_of(terms.per, each.date()) for each in times)
        # In that period, only the first file's times since the creation are owed, and only if no file has excluded them.
        first = self._history[0]
        since = (day for day in days if first.is_nominal(day) and first.time_on(day) > self._created_at)
        since = [day for day in since if period_of(terms.per, day) > first_day or self._was_always_open(day)]
        owed = Counter(period_of(terms.per, day) for day in since)
        for period in (each for each in asked if first_day - MAX_MOVE_DAYS * DAY <= each <= last_day):
            if not owed[period] <= planned[period] <= asked[period]:
                self._report(f"a retiming gives the {terms.per} of {period} {planned[period]} paydays")

    def _was_always_open(self, day):
        return all(each.is_open(day) for each in self._history)

    def check_announced(self, runs):
        """Check the next runs that an apply printed against the forecast, which the launches must then follow."""
        coming = [each for each in self._forecast.coming.values() if each.can_run]
        coming = [each for each in coming if each.day not in self._reopened | self._left_out]
        if self._forecast.pause is None and not self._restores:
            self.counts["announcements"] += 1
            if list(runs) != [each.due for each in coming[:2]]:
                self._report(f"an apply printed other runs than the next two: {runs}, not {coming[:2]}")

    def _note_vacated(self, before, *, is_exclusion):
        """Follow the periods whose coming payday a new `shift` has taken away."""
        terms = self._forecast.terms
        served = {period_of(terms.per, day) for day in (*self._forecast.coming, *self._debts, *self._excused)}
        soon = [each for each in before.values() if each.nominal <= self._now() + timedelta(2 * MAX_MOVE_DAYS)]
        for payday in () if is_exclusion else soon:
            period = period_of(terms.per, payday.day)
            times = [each for each in self._forecast.times if period_of(terms.per, each.date()) == period]
            if times:  # otherwise a new time has moved it to before the creation
                self._vacated[period] = [payday.nominal, *times]
        self._vacated = {period: times for period, times in self._vacated.items() if period not in served}

    def check_warned(self, overdue, warnings):
        self.counts["paydays that an edit moved into the past"] += len(overdue)
        dates = [f"{each.nominal.astimezone(UTC):%Y-%m-%d}" for each in overdue]
        is_abridged = any(" more) " in each for each in warnings)
        if dates and not is_abridged and not any(day in warning for day in dates for warning in warnings):
            self._report(f"an apply moved a payday into the past without a warning: {overdue[0]}")

    def removed(self):
        self._advance()
        now = self._now()
        self._excuse_covered(now)
        self._revocable = []
        self._owe_without_run(lambda each: min(each.nominal, each.due) <= now)
        # The rules at the start of a pause do not outlive the schedule.
        self._forecast.pause = self._forecast.pause and self._forecast.pause._replace(terms=self._forecast.terms)

    def paused(self, until):
        self._advance()
        pause = self._forecast.pause or Pause(self._now(), self._forecast.terms, until)
        self._forecast.pause = pause._replace(until=until)

    def resuming(self, *, catches_up):
        self._advance()
        if self._forecast.pause is not None and not catches_up:
            self._end_pause(self._now())
        terms = self._forecast.terms
        owed = [each for each in self._revocable if terms.is_open(each.day)]
        self._excused -= {each.day for each in owed}
        unmoved = {each.day: Payday(each.day, each.nominal, each.nominal) for each in owed}
        self._forecast.coming = unmoved | self._forecast.coming
        self._forecast.pause, self._revocable = None, []
        self._advance(is_late=True)

    def going_down(self):
        self._advance()

    def coming_up(self):
        self._advance(is_late=True)

    def back_up(self):
        self._advance()
        return len(self._history) - 1, copy(self._forecast)

    def restored(self, backup):
        """Return to the backup's forecast. What it places in lost history must not start any more."""
        self._advance()
        position, self._forecast = backup
        # Only a lost edit can have made a date outstanding that the backup's pause covers.
        pause = self._forecast.pause
        end = min(self._now(), (pause and pause.until) or self._now())
        for day, payday in self._forecast.coming.items():
            if self._forecast.is_covered(payday, end) and not self._launches_of(PAYROLL, day):
                self._debts.pop(day, None)
        self._forecast.take(lambda each: each.day in self._debts)
        self._restores.append((self._now(), position))
        self._advance()
        former = (each.date() for each in self._forecast.times if not self._forecast.terms.has_time(each))
        paused = {day for day, each in self._forecast.coming.items() if each.due <= self._now()}
        lost = (day for day in former if day in self._debts or day in paused)
        self._superseded_until = max([self._superseded_until, *lost])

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
        """Return the nominal dates in a range. A time that was never in force has the date of any file with it."""
        days = {each: each.date() for each in self._forecast.times if item.first <= each <= item.last}
        for terms in self._history:
            for day in dates_from(terms.date_of(item.first), (item.last - item.first).days + 2):
                if terms.is_nominal(day) and item.first <= terms.time_on(day) <= item.last:
                    days.setdefault(terms.time_on(day), day)
        return set(days.values())

    def launched(self, launch):
        if self._held is not None:
            self._held.append(launch)
            return
        self._advance()
        self._check_first_of_period(launch)
        self._check_paydays_of_period(launch)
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

    def _check_paydays_of_period(self, launch):
        terms = self._history[-1]
        period = period_of(terms.per, launch.day)
        days = {
            each.day
            for each in (*self._launches, launch)
            if each.account == launch.account and each.nominal > self._created_at
        }
        paid = sorted(day for day in days if period_of(terms.per, day) == period)
        if len(paid) > len(terms.days.split(",")):
            self._report(f"a period was paid twice: the {terms.per} of {launch.account}, for {paid}")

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
        elif self._now() > debt.since + QUEUE:
            self._report(f"a payday was paid late: {debt}")
        elif launch.shifted_to != debt.payday.due:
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
            if day in self._left_out:
                continue
            if debt.must_start and not self._has_launch_in_period(day):
                self._report(f"a payday did not start on its day: {debt}")
            self._account_for(PAYROLL, day, listed)
        for day in self._debts.keys() | self._excused:
            if self.has_payslips and self.is_paid(PAYROLL, day):
                self._account_for(PAYSLIPS, day, listed)
        self._check_vacated(listed)
        self.counts["payroll: excused"] += len(self._excused)
        for item in outstanding:
            self._check_listed(item)
        self.check_settled(outstanding)

    def check_settled(self, outstanding):
        """Check that under `once` no item stands only for periods that are paid, whichever of their dates was paid."""
        for item in outstanding if self.per else ():
            payments = (each for each in self._launches if each.has_succeeded and each.account == item.account)
            paid = [each.day for each in payments]
            days = self._days_of(item)
            if days and all(day > self._doubted_until() and self._has_period(day, paid) for day in days):
                self._report(f"a paid {self.per} is outstanding: {item.account} for {min(days)}")

    def _check_vacated(self, listed):
        per = self._history[-1].per
        paid = {(each.account, each.day) for each in self._launches if each.has_succeeded}
        known = {period_of(per, day) for account, day in paid | listed | self._closed if account == PAYROLL}
        for period, times in self._vacated.items():
            self.counts["periods that a new shift left without a payday"] += 1
            if period not in known:
                self._report(f"a period that an edit left out is neither paid nor outstanding: {times[0]}")

    def _check_listed(self, item):
        """Check that an outstanding item has no occurrence that is paid or excused, unless a restore hides that."""
        for day in sorted(self._days_of(item)):
            if day <= self._doubted_until():
                continue
            if self.is_paid(item.account, day):
                self._report(f"a paid date is outstanding: {item.account} for {day}")
            has_occurrence = day in self._debts or (PAYROLL, day) in self._requested
            if not has_occurrence and all(each.date() != day for each in self._forecast.times):
                self._report(f"an edit of the times alone has made work outstanding: {item.account} for {day}")
            if day in self._excused and not has_occurrence:
                self._report(f"an excused date is outstanding: {item.account} for {day}")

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
