"""What the operator declared and decided, and what the bank saw. It knows nothing of holds or skips."""

from typing import NamedTuple


class Launch(NamedTuple):
    run: int
    day: int


class Bank(NamedTuple):
    """The record of one history.

    Attributes:
        declared: each run, with each `once` that its schedule declared at or after the run's creation.
        by_hand: the days that a person paid, or cancelled, on behalf of a run.
        owed: the days that began with a payment due under `once`, and that no pause or deletion has excused.
        warned: the days that an apply named, except the first of each warning, which must become outstanding.
        forced: the runs that a person allowed to repeat their day.
        made_up: the runs that had failed when another run paid their day, and that no person has reopened.
    """

    declared: frozenset[tuple[int, str]] = frozenset()
    launches: frozenset[Launch] = frozenset()
    by_hand: frozenset[Launch] = frozenset()
    paid: frozenset[int] = frozenset()
    owed: frozenset[int] = frozenset()
    warned: frozenset[int] = frozenset()
    forced: frozenset[int] = frozenset()
    made_up: frozenset[int] = frozenset()

    def ids_of(self, run):
        return {once for each, once in self.declared if each == run}

    def repeats(self, launch):
        """Return whether a run's first launch comes after another run's launch or decision for the same payment."""
        if launch.run in self.made_up:
            return True
        if launch in self.launches or launch in self.by_hand or launch.run in self.forced:
            return False
        others = [each for each in self.launches | self.by_hand if each.day == launch.day]
        return any(self.ids_of(each.run) & self.ids_of(launch.run) for each in others)

    def unpaid_days(self, today):
        return {day for day in self.owed - self.paid - self.warned if day < today}
