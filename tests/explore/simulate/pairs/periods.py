"""Checks invariant 34: a command that was printed without a caution pays no period again. It imports no product code.

A *period* is what one payment settles: a day or two minutes of a schedule, or a one-off job. The bank recognizes a
repeat only of idempotent work under the same key.
"""

from itertools import count
from typing import NamedTuple

from tests import promises
from tests.explore.simulate.pairs.history import occurrence_of
from tests.explore.simulate.pairs.oracle import DEPENDANT, SCHEDULE

MADE_UP_FOR = 3
"""How many of the latest periods an operator checks before a trigger."""


class Paste(NamedTuple):
    """A pasted command, and how many other changes operators had made before it.

    Attributes:
        number: tells two pastes of one command apart.
    """

    command: str
    changes: int
    number: int


class Entry(NamedTuple):
    """A launch, the number of changes before it, and the `Paste` that caused it or None."""

    work: str
    execution: object
    changes: int
    paste: Paste | None


class Periods:
    """Counts effects per period, from the launches and from what the operators did.

    Attributes:
        max_runs: the schedule's limit, which is the number of its periods; None for no limit.
        may_exceed_limit: an operator has overridden or restarted that limit, or a restore has lost part of its count.
    """

    def __init__(self, oracle, now_s):
        self._oracle, self._now_s, self._began_s = oracle, now_s, now_s()
        self._entries, self._pastes, self._made_up = [], {}, {}
        self._changes, self.max_runs = 0, None
        self.may_exceed_limit = False
        self._numbers = count()

    def changed(self):
        """Record a change other than a paste. No command pasted before it could have known what it leads to."""
        self._changes += 1

    def triggered(self, work):
        """Let a manual run make up for the latest period that is due and unpaid, or else repeat the latest.

        Before the first occurrence, it does that one's work early.
        """
        timetable, now_s = self._oracle.intent.timetable, self._now_s()
        due = self._oracle.intent.due_between(max(self._began_s, now_s - MADE_UP_FOR * timetable.period_s), now_s)
        periods = [(SCHEDULE, timetable.period_of(each)) for each in due or [now_s + timetable.until_next_s(now_s)]]
        paid = {self._period_of(each.work) for each in self._entries if each.execution.completed}
        self._made_up[work] = ([each for each in periods if each not in paid] or periods)[-1]
        self._oracle.counts["pastes: triggers that make up for a period"] += self._made_up[work] not in paid

    def requested(self, work):
        """Record a request for a launch. An earlier paste answers no longer for that work, or for its dependant."""
        for each in (work, work.replace(SCHEDULE, DEPENDANT)):
            self._pastes.pop(each, None)

    def pasted(self, command, work, unfinished):
        """Record that a pasted command queued this work. Its success also starts a dependant that is not `unfinished`."""
        for each in {work, work.replace(SCHEDULE, DEPENDANT)} - unfinished:
            self._pastes[each] = Paste(command, self._changes, next(self._numbers))

    def launched(self, work, execution):
        self._entries.append(Entry(work, execution, self._changes, self._pastes.get(work)))

    def _period_of(self, work):
        name, at_s = occurrence_of(work)
        return self._made_up.get(work, work) if at_s is None else (name, self._oracle.intent.timetable.period_of(at_s))

    def check(self):
        """Check the number of instalments and every effect of a pasted command, once all work has finished."""
        paid = [each for each in self._entries if each.execution.completed]
        scheduled = {each.work for each in paid if each.work.startswith(SCHEDULE) and occurrence_of(each.work)[1]}
        if self.max_runs and not self.may_exceed_limit:
            self._oracle.counts["instalments"] += len(scheduled)
            self._oracle.require(
                len(scheduled) <= self.max_runs, f"more instalments than max_runs: {sorted(scheduled)}"
            )
        for entry in (each for each in paid if each.paste):
            self._oracle.counts["pastes: effects"] += 1
            is_repeat = any(self._repeats(entry, other) for other in paid)
            for violation in promises.check_pasted_command(pays_again=is_repeat):
                self._oracle.require(False, f"{violation}: {entry.work}, by `{entry.paste.command}`")

    def _repeats(self, pasted, other):
        """Return whether a pasted command is to blame for its effect and another one in the same period."""
        if self._period_of(pasted.work) != self._period_of(other.work):
            return False
        if (pasted.work, pasted.paste) == (other.work, other.paste):
            return False  # the same launch, or a retry, which the retry policy answers for
        if pasted.execution.declared and pasted.execution.key == other.execution.key:
            return False
        return other.changes <= pasted.paste.changes
