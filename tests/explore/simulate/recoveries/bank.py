"""The bank's records, and the rules for `fencepost recover`. It imports no product code and reads no tables."""

import math
from collections import Counter
from dataclasses import dataclass
from typing import NamedTuple

PARTS = 2
"""Each piece of work is a batch of this many payments."""


class Work(NamedTuple):
    """A schedule's work for a day, or a job or a manual run for another customer, which have no day."""

    name: str
    day: str | None = None

    @property
    def schedule(self):
        """The name without its customer."""
        return self.name.partition(" ")[0]

    def __str__(self):
        return self.name if self.day is None else f"{self.name} of {self.day}"


@dataclass(eq=False)
class Launch:
    """One call of the task.

    Attributes:
        end: "returned", "failed", "stopped" or "killed"; None while it runs.
    """

    work: Work
    run_id: str
    attempt: int
    host: str
    end: str | None = None
    ended_s: float = math.inf


class Bank:
    """Knows what was paid, and what is owed.

    Attributes:
        manual: by run ID, the work that a colleague triggered it for.
    """

    def __init__(self, report):
        self.counts, self._report = Counter(), report
        self.chain, self.manual = [], {}
        self._launches, self._paid = [], Counter()
        self._required, self._owed, self._days, self._missed = set(), set(), set(), set()
        self._cancelled, self._withdrawn, self._answered_done = set(), set(), set()

    def launches(self):
        return self._launches

    def defined(self, name, *, is_required):
        self.chain.append(name)
        if is_required:
            self._required.add(name)

    def submitted(self, work, *, is_required):
        self._owed.add(work)
        if is_required:
            self._required.add(work.name)

    def fell_due(self, day):
        """Even unless it is required, the first schedule skips only for a lost run or an outage, so that is owed."""
        if day not in self._days:
            self._days.add(day)
            self._owed.update(Work(name, day) for name in self.chain if name in {*self._required, self.chain[0]})

    def launched(self, launch):
        if launch.work in self._withdrawn:
            self._report(f"{launch.work} was launched, although it is no longer wanted")
        if launch.work.day is not None:
            self.fell_due(launch.work.day)  # or a later count would owe its excused work again
        self._launches.append(launch)
        self._owed.add(launch.work)
        self._cancelled.discard(launch.work)

    def pay(self, work, part):
        self._paid[work, part] += 1
        if self._paid[work, part] > 1:
            self._report(f"{work} was paid twice")

    def cancelled(self, work, *, is_wanted):
        """A cancellation closes the work, even if it was a mistake."""
        self._cancelled.add(work)
        if not is_wanted:
            self._withdrawn.add(work)

    def answered_done(self, work):
        self._answered_done.add(work)
        self._owed.update(self.dependants_of(work))

    def night_fell(self, missed_days):
        """Unless work is required, `status` reports its failure only for a day."""
        for day in missed_days:
            self.fell_due(day)
            self._missed.update(Work(name, day) for name in self.chain[:1])
        for work, end in self._last_ends().items():
            if end != "killed" and not self.is_done(work):
                self._excuse(work)

    def succeeded(self, launch):
        """Unless work is required, its schedule's next success clears its failure, or a day that an outage missed."""
        for work in self._missed:
            if work.schedule == launch.work.schedule and not self.has_launched(work):
                self._excuse(work)
        for work, end in self._last_ends().items():
            # Only an answer tells the cluster that the failure came after the work, and that its dependants are owed.
            if end == "failed" and work.schedule == launch.work.schedule and work not in self._answered_done:
                self._excuse(work)

    def _last_ends(self):
        return {each.work: each.end for each in self._launches}

    def _excuse(self, work):
        if work.schedule not in self._required:
            self._owed -= {each for each in (work, *self.dependants_of(work)) if each.name not in self._required}

    def unpaid_parts(self, work):
        return [part for part in range(PARTS) if not self._paid[work, part]]

    def is_done(self, work):
        return not self.unpaid_parts(work)

    def is_untouched(self, work):
        return len(self.unpaid_parts(work)) == PARTS

    def is_wanted(self, work):
        """Nor is the work that follows an upstream which will never be done."""
        return not any(each in self._withdrawn and not self.is_done(each) for each in (work, *self.upstreams_of(work)))

    def has_launched(self, work):
        return any(each.work == work for each in self._launches)

    def is_evident(self, work):
        """Return whether a session for only its schedule can know that it is owed."""
        follows_answer = not self._answered_done.isdisjoint(self.upstreams_of(work)[-1:])
        return work.name in {*self._required, self.chain[0]} or self.has_launched(work) or follows_answer

    def ran_since(self, since_s):
        return {each.work for each in self._launches if each.ended_s > since_s and each.end != "killed"}

    def is_running(self, run_id, attempt):
        return any((each.run_id, each.attempt, each.end) == (run_id, attempt, None) for each in self._launches)

    def upstreams_of(self, work):
        names = self.chain[: self.chain.index(work.name)] if work.day else ()
        return [Work(name, work.day) for name in names]

    def dependants_of(self, work):
        names = self.chain[self.chain.index(work.name) + 1 :] if work.day else ()
        return [Work(name, work.day) for name in names]

    def undone(self):
        """Return the work that is owed, and that no cancellation has closed."""
        undone = (work for work in self._owed if not self.is_done(work))
        return sorted(
            (work for work in undone if self._cancelled.isdisjoint((work, *self.upstreams_of(work)))), key=str
        )

    def check_listed(self, listed, is_in_scope):
        """Check the end of a session. `listed` has the work that it left as remaining, or that has an unfinished run."""
        for work in filter(is_in_scope, self.undone()):
            self.counts["undone work after a session"] += 1
            if listed.isdisjoint((work, *self.upstreams_of(work))):
                self._report(f"undone and not listed: {work}")

    def check_order(self, asked):
        """Check the scheduled work of a session's questions, in order. Work that has launched waits for nothing."""
        for position, (work, had_launched) in enumerate(asked):
            earlier, later = ({each for each, _ in part} for part in (asked[:position], asked[position:]))
            for upstream in self.upstreams_of(work):
                if upstream in later - earlier and not had_launched:
                    self._report(f"asked before its upstream: {work}")

    def check_all_done(self):
        for work in self.undone():
            self._report(f"still undone after every question was answered: {work}")
