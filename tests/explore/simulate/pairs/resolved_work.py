"""Checks that a resolution launches nothing, and that only an explicit rerun starts resolved work.

It imports no product code.
"""

import copy
from dataclasses import dataclass, field

from tests.explore.simulate.pairs.history import occurrence_of
from tests.explore.simulate.pairs.oracle import CHECK, DEPENDANT, SCHEDULE, SUCCEEDED, UNFINISHED


@dataclass
class Decisions:
    """What people have resolved. A restore returns it to that of the backup.

    Attributes:
        runs: the outcome, by work.
        ranges: schedule, first time, last time and outcome, oldest first; the outcome of an undo is None.
        rerun: resolved works for which a rerun that named the run is waiting.
    """

    runs: dict = field(default_factory=dict)
    ranges: list = field(default_factory=list)
    rerun: set = field(default_factory=set)


class ResolvedWork:
    """The works that are resolved; test one with `in`."""

    def __init__(self, oracle):
        self._oracle, self.decisions = oracle, Decisions()
        self._log = []  # every decision, in the form of `Decisions.ranges`; no restore changes it

    def __contains__(self, work):
        return self.outcome_of(work) is not None

    def outcome_of(self, work):
        if work in self.decisions.runs or not self.decisions.ranges:
            return self.decisions.runs.get(work)
        name, at_s = occurrence_of(work)
        ranges = reversed(self.decisions.ranges) if at_s else ()
        return next((outcome for each, first, last, outcome in ranges if each == name and first <= at_s <= last), None)

    def past_outcomes(self, work):
        """Return every outcome that a work has been given, even if that was undone or lost."""
        name, at_s = occurrence_of(work)
        decisions = (each for each in self._log if each[0] == name)
        return {outcome for _, first_s, last_s, outcome in decisions if at_s is None or first_s <= at_s <= last_s}

    def resolved_run(self, work, outcome):
        """Record a decision; `outcome` is None for an undo."""
        self.decisions.runs[work] = outcome
        name, at_s = occurrence_of(work)
        self._note(name, at_s, at_s, outcome)

    def resolved_range(self, name, first_s, last_s, outcome, runs):
        """Record a decision on the occurrences in a range, other than those of `runs`."""
        for work in runs:
            self.decisions.runs.setdefault(work, None)
        for work in self.decisions.runs.keys() - set(runs):  # their runs were pruned
            each, at_s = occurrence_of(work)
            if each == name and at_s and first_s <= at_s <= last_s:
                del self.decisions.runs[work]
        self.decisions.ranges.append((name, first_s, last_s, outcome))
        self._note(name, first_s, last_s, outcome)

    def _note(self, name, first_s, last_s, outcome):
        self._oracle.counts[f"resolutions: {outcome or 'undo'}"] += 1
        self._log.append((name, first_s or 0, last_s or 0, outcome))

    def _exclude_new_time(self, work):
        """Record that a work is not resolved if it only lies between the times of a range, as after a retiming."""
        if work in self.decisions.runs or work not in self:
            return
        name, at_s = occurrence_of(work)
        period_s = self._oracle.intent.timetable.period_s
        starts_s = [first for each, first, last, _ in self.decisions.ranges if each == name and first <= at_s <= last]
        if all((at_s - first_s) % period_s for first_s in starts_s):
            self.decisions.runs[work] = None

    def requested(self, command, work, overrides):
        self._exclude_new_time(work)
        if (outcome := self.outcome_of(work)) is None or command.startswith("submit"):
            return
        self._oracle.require(command == "rerun", f"invariant 29: `{command}` queued resolved work: {work}")
        is_allowed = outcome != "done" or SUCCEEDED in overrides
        self._oracle.require(is_allowed, f"invariant 29: done work was queued without --succeeded: {work}")
        self.decisions.rerun.add(work)

    def cancelled(self, works):
        self.decisions.rerun -= set(works)

    def launched(self, work):
        self._exclude_new_time(work)
        if work in self:
            self._oracle.require(work in self.decisions.rerun, f"invariant 29: resolved work launched: {work}")
            self.decisions.rerun.discard(work)
            self.decisions.runs[work] = None

    def snapshot(self):
        return copy.deepcopy(self.decisions)

    def restored(self, snapshot):
        self.decisions = copy.deepcopy(snapshot)

    def check_nothing_started(self, before, after):
        """Compare the `History` around a resolution."""
        unfinished = before.unfinished(UNFINISHED)
        for work in sorted(after.unfinished(UNFINISHED) - unfinished):
            name, _, at = work.partition(" ")
            row = before.row_of(work)
            if name in {CHECK, DEPENDANT}:
                has_cause = any(each.endswith(at) for each in unfinished)  # its upstream has just succeeded
                has_cause |= before.row_of(f"{SCHEDULE} {at}") is None
            else:
                has_cause = row is None or row["state"] == "Scheduled"  # it has just fallen due
            self._oracle.require(has_cause, f"invariant 29: a resolution queued {work}")
        for work in before.runs.keys() & after.runs.keys():
            states = before.runs[work]["state"], after.runs[work]["state"]
            is_kept = states[0] in UNFINISHED or states[0] == states[1]
            self._oracle.require(is_kept, f"invariant 29: a resolution changed the state of {work}")
