"""When the manual says that each payday falls due, given the accepted files and pauses. It imports no product code."""

from dataclasses import dataclass, replace
from datetime import date, datetime
from itertools import accumulate
from typing import NamedTuple

from tests.explore.simulate.paydays.terms import DAY, Terms, dates_from

HORIZON_DAYS = 600


@dataclass(frozen=True)
class Payday:
    """A nominal date under the current file.

    Attributes:
        due: its moved time. If it has no business day, its nominal time.
        can_run: it has a business day, and nothing has taken that away.
    """

    day: date
    nominal: datetime
    due: datetime
    can_run: bool = True


class Pause(NamedTuple):
    start: datetime
    terms: Terms
    until: datetime | None


class Forecast:
    """The paydays that have neither fallen due nor been excused. Its fields are replaced, so a copy is a backup.

    Attributes:
        times: every nominal time since the creation, even an excluded one.
        coming: by nominal date.
        unshifted_until: the last date with a time that had passed when `shift` was added. Such dates do not move.
    """

    def __init__(self):
        self.terms, self.times, self.coming, self.pause = None, (), {}, None
        self.unshifted_until = date.min

    def is_covered(self, payday, now):
        """Return whether the pause covers a payday's nominal time, and its moved time at the pause's start and now."""
        if self.pause is None:
            return False
        at_start = self._place(self.pause.terms, payday.day, payday.nominal) or payday
        return (
            self.pause.start < min(payday.nominal, payday.due) and max(payday.nominal, payday.due, at_start.due) <= now
        )

    def take(self, is_wanted):
        """Remove and return the paydays that a predicate selects."""
        taken = [each for each in self.coming.values() if is_wanted(each)]
        self.coming = {day: each for day, each in self.coming.items() if not is_wanted(each)}
        return taken

    def retime(self, terms, now, listed):
        """Replace the nominal times after now with those that `next` lists, and continue with those of the file."""
        days = dates_from(terms.date_of(now) - DAY, HORIZON_DAYS)
        own = (terms.time_on(day) for day in days if terms.is_nominal(day))
        passed = (each for each in self.times if each <= now)
        self.times = (*passed, *listed, *(each for each in own if each > max([now, *listed])))

    def deploy(self, terms, now, past, doubted_until, superseded_until):
        """Place every coming payday again. One whose nominal time has passed keeps that time.

        Args:
            past: the dates that have fallen due, which are never placed again.
            doubted_until: the dates up to here may have been paid in lost history, so that no other waits for them.
            superseded_until: the former times among those. They are skipped even if they move.
        """
        recent = (each for each in self.times if each.date() >= terms.date_of(now) - DAY)
        times = {each.date(): each for each in recent if each.date() not in past}
        waiting = [each for each in self.coming.values() if each.nominal <= now and not self.is_covered(each, now)]
        covered = {day: each.nominal for day, each in self.coming.items() if self.is_covered(each, now)}
        if terms.shift is not None and (self.terms is None or self.terms.shift is None):
            passed = [day for day, at in times.items() if min(at, moved(terms, day, at).due) <= now]
            self.unshifted_until = max(passed, default=date.min)
        self.terms = terms

        times = {day: nominal for day, nominal in times.items() if nominal > now} | covered
        placed = [self._place(terms, day, nominal) for day, nominal in times.items()]
        placed += [moved(terms, each.day, each.nominal) for each in waiting]
        self.coming = dict(sorted({each.day: each for each in placed if each is not None}.items()))

        # A moved payday waits for an earlier one that does not move.
        skipped_until = max(min(doubted_until, self.unshifted_until), superseded_until)
        payable = [each for each in self.coming.values() if each.can_run and each.day > skipped_until]
        for each, due in zip(payable, accumulate((each.due for each in payable), max), strict=True):
            self.coming[each.day] = replace(each, due=due)

    def _place(self, terms, day, nominal):
        """Return the payday of a date, or None if that is excluded and does not move."""
        if terms.shift is None or day <= self.unshifted_until:
            return Payday(day, nominal, nominal) if terms.is_open(day) else None
        return moved(terms, day, nominal)


def moved(terms, day, nominal):
    business_day = terms.moved(day)
    if business_day is None:
        return Payday(day, nominal, nominal, can_run=False)
    return Payday(day, nominal, datetime.combine(business_day, nominal.timetz()))
