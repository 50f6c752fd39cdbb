"""Follows each payday through the accepted files until it falls due. It imports no product code."""

from dataclasses import dataclass, replace
from datetime import date, datetime
from itertools import accumulate

from tests.explore.simulate.paydays.terms import DAY, dates_from

HORIZON_DAYS = 500


@dataclass(frozen=True)
class Payday:
    """A nominal date under the current file.

    Attributes:
        due: its moved time. If it has no business day, its nominal time.
        has_day: it has a business day.
        is_overdue: an edit has moved it to a time that had passed.
        is_doubtful: a retiming may have made it a second occurrence of its period, which is held back.
        is_carried: it has been overdue, and has no record yet. It keeps its nominal time through edits.
    """

    day: date
    nominal: datetime
    due: datetime
    has_day: bool = True
    is_overdue: bool = False
    is_doubtful: bool = False
    is_carried: bool = False

    def keeps_time(self, now):
        """Return whether a retiming leaves its nominal time, because it waits or is carried."""
        return self.nominal <= now or self.is_carried


class Forecast:
    """The paydays that are still to come.

    Attributes:
        coming: by nominal date.
        unmoved_until: the last date with a time that had passed when `shift` was added.
        restored_at: the time of the latest restore, or None.
    """

    def __init__(self):
        self.terms, self.coming = None, {}
        self.unmoved_until = date.min
        self.restored_at = None
        self._lost_until = date.min  # the last date that a file has placed in lost history
        self._doubtful = frozenset()

    def take_due(self, now):
        """Remove and return the paydays that are due."""
        due = [each for each in self.coming.values() if each.due <= now]
        self.coming = {day: each for day, each in self.coming.items() if each.due > now}
        return due

    def remove(self, now):
        """Follow the removal of the schedule. Its waiting paydays fall due without a day."""
        waiting = (each for each in self.coming.values() if each.nominal <= now)
        self.coming = self.carried() | {each.day: replace(each, due=now, has_day=False) for each in waiting}

    def carried(self):
        return {day: each for day, each in self.coming.items() if each.is_carried}

    def is_skipped_for_good(self, payday, terms):
        """Return whether terms strand an overdue payday, or place it in lost history. No later edit undoes that."""
        is_lost = self.restored_at is not None and _moved(terms, payday.day, payday.nominal).due <= self.restored_at
        # The lost cluster would have recorded it before a later date, even if it has no business day.
        precedes_lost = payday.day <= self._lost_until
        return is_lost or precedes_lost or _is_stranded(terms, payday.day)

    def take_back(self, payday, terms, now):
        """Return whether new terms move an unrecorded overdue payday to the future, and if so, follow it again."""
        if _moved(terms, payday.day, payday.nominal).due <= now:
            return False
        self.coming = self.coming | {payday.day: payday}
        return True

    def deploy(self, terms, now, past):
        """Place every coming payday again, and return the dates that the new terms have only in the past.

        Args:
            past: the dates that have fallen due, which are never placed again.
        """
        days = dates_from(terms.date_of(now) - DAY, HORIZON_DAYS)
        times = {day: terms.time_on(day) for day in days if terms.is_nominal(day) and day not in past}
        is_new = self.terms is None
        if terms.shift is not None and (is_new or self.terms.shift is None):
            passed = [day for day, at in times.items() if min(at, _moved(terms, day, at).due) <= now]
            self.unmoved_until = max(passed, default=date.min)
        if terms.shift is not None and self.restored_at is not None:
            lost = (day for day, at in times.items() if _moved(terms, day, at).due <= self.restored_at)
            self._lost_until = max([self._lost_until, *lost])
        times = {day: nominal for day, nominal in times.items() if nominal > now}
        is_retimed = not is_new and not terms.has_times_of(self.terms)
        before, self.terms = self.coming, terms

        placed = [self._place(day, nominal) for day, nominal in times.items()]
        self.coming = {each.day: each for each in placed if each is not None}
        for each in before.values():
            if each.keeps_time(now):
                placed = replace(_moved(terms, each.day, each.nominal), is_carried=each.is_carried)
                self.coming[each.day] = replace(placed, due=now) if _is_stranded(terms, each.day) else placed

        self.coming = dict(sorted(self.coming.items()))
        self._keep_order()
        passed_over = [day for day, each in self.coming.items() if each.due <= now and day not in before]
        self.coming = {day: each for day, each in self.coming.items() if day not in passed_over}
        if is_retimed:
            # The period that the former trigger has served may last until its next occurrence that is not excluded.
            served_until = min((day for day, each in before.items() if not each.keeps_time(now)), default=min(times))
            first = min(day for day, each in self.coming.items() if not each.keeps_time(now))
            self._doubtful |= {day for day in times if day <= max(first, served_until)}
            self._doubtful |= {day for day, each in self.coming.items() if each.due <= now}
        for day, each in self.coming.items():
            is_overdue = each.due <= now
            due = now if not each.has_day and is_overdue else each.due
            is_carried = each.is_carried or (is_overdue and before[day].nominal == each.nominal)
            self.coming[day] = replace(
                each, due=due, is_overdue=is_overdue, is_doubtful=day in self._doubtful, is_carried=is_carried
            )
        return passed_over

    def _keep_order(self):
        """Make a moved payday wait for an earlier one that was left unmoved, unless a restore has put that in doubt."""
        skipped_until = min(self._lost_until, self.unmoved_until)
        payable = [each for each in self.coming.values() if each.has_day and each.day > skipped_until]
        for each, due in zip(payable, accumulate((each.due for each in payable), max), strict=True):
            self.coming[each.day] = replace(each, due=due)

    def _place(self, day, nominal):
        """Return the payday of a future date, or None if that is excluded and does not move."""
        if self.terms.shift is None or day <= self.unmoved_until:
            return Payday(day, nominal, nominal) if self.terms.is_open(day) else None
        return _moved(self.terms, day, nominal)


def _is_stranded(terms, day):
    """Return whether a waiting date has lost its `shift`. That is recorded at once, even in a pause."""
    return terms.shift is None and not terms.is_open(day)


def _moved(terms, day, nominal):
    moved = terms.moved(day)
    if moved is None:
        return Payday(day, nominal, nominal, has_day=False)
    return Payday(day, nominal, datetime.combine(moved, nominal.timetz()))
