"""Checks that required work down a chain is done once, or outstanding. It imports no product code and reads no tables."""

from collections import Counter, defaultdict
from typing import NamedTuple


class Launch(NamedTuple):
    name: str
    at: str
    run_id: str
    started_s: float


class Oracle:
    """An occurrence is a schedule's name and a time.

    Attributes:
        unsuccessful: the latest launch of each run that has not succeeded, by run ID.
    """

    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self.unsuccessful = {}
        self._dependants, self._required = defaultdict(list), set()
        self._launches, self._owed, self._done = [], set(), set()
        self._made_up = {}  # by run ID, the time whose work a manual run does

    def launches(self):
        return self._launches

    def added(self, name, upstream, is_required):
        self._dependants[upstream].append(name)
        if is_required:
            self._required.add(name)

    def triggered(self, run_id, at):
        self.counts["triggers of late dependants"] += 1
        self._made_up[run_id] = at

    def is_made_up(self, at):
        return at in self._made_up.values()

    def launched(self, name, at, _key, run_id, _argv):
        at = self._made_up.get(run_id, at)
        if (name, at) in self._done:
            self._report(f"{name} repeated {at}")
        self._launches.append(Launch(name, at, run_id, self._now_s()))
        return self._launches[-1]

    def finished(self, launch, outcome):
        """Whatever the outcome, the required work that is below it now is owed for its time."""
        for name, depth in self._tree(launch.name, launch.at):
            if name in self._required:
                self._owed.add((name, launch.at))
                self.counts[f"{outcome} two or more links above required work"] += depth > 1
        if outcome == "succeeded":
            self._done.add((launch.name, launch.at))
            self.unsuccessful.pop(launch.run_id, None)
        else:
            self.unsuccessful[launch.run_id] = launch

    def _tree(self, name, at, depth=0):
        """Yield the schedules that a success would reach. It stops at one whose work a manual run has done."""
        yield name, depth
        for dependant in self._dependants[name]:
            if (dependant, at) not in self._done:
                yield from self._tree(dependant, at, depth + 1)

    def check_outstanding(self, listed):
        missing = self._owed - self._done
        for name, at in sorted(missing - listed):
            self._report(f"{name} has not run {at}, which is not outstanding")
        for name, at in sorted(listed - missing):
            self._report(f"{name} does not owe {at}, which is outstanding")

    def check_all_done(self):
        for name, at in sorted(self._owed - self._done):
            self._report(f"{name} has not run {at}, although every failure was rerun")
