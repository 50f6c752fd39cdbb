"""Checks rule 4 of pair plans. It imports no product code.

A command that exits with 0 and no warning changes nothing that it was not asked to, and repeats or drops no period.
"""

import math
from collections import defaultdict

from tests.explore.simulate.jobs.oracle import UNCONFIRMED_S
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.pairs.history import span_s
from tests.explore.simulate.pairs.oracle import DEPENDANT, SCHEDULE, SUCCEEDED

_DEFINITION = ("namespace", "name", "cron", "at", "timezone", "task", "enabled", "held", "source", "set")
_PLANNING_S = 2
"""How long after its time an occurrence must be on record."""


def _definition(schedule):
    return {key: schedule.get(key) for key in _DEFINITION}


def _occurrences(listing, name):
    """Return the runs and skip ranges of a schedule, without its manual runs."""
    rows = (*listing.runs, *listing.skips)
    return [each for each in rows if each["schedule"].startswith(name) and each["scheduled_for"]]


def due_s_of(run_id):
    return int(run_id.replace("-", "")[:12], 16) / 1000  # a run's ID starts with its time


class QuietCommands:
    """Compares definitions before and after each action, and accounts for each period of the schedule.

    Args:
        keeps_history: retention deletes no record during the plan, so a missing one shows a loss.
        timeout_s: of each run, if it has one.
    """

    def __init__(self, oracle, now_s, *, keeps_history, timeout_s):
        self._oracle, self._now_s, self._keeps_history = oracle, now_s, keeps_history
        self._timeout_s, self._created_s = timeout_s, now_s()
        self._first_period = self._period_of(now_s() + oracle.intent.timetable.until_next_s(now_s()))
        self._stopped_since = None  # the period in which an operator stopped the schedule
        self._stopped_periods = set()
        self._excused_periods = {}  # each with the launches that it had by then, which still count
        self._webhook_keys, self._timetable = {}, oracle.intent.timetable

    def _period_of(self, at_s):
        return self._oracle.intent.timetable.period_of(at_s)

    def _excuse(self, before):
        """Record a warning, a restore or a rewind, which may concern any period up to the next.

        It excuses nothing that had already happened. `before` is the `Listing` from before the action.
        """
        current = self._period_of(self._now_s())
        if self._keeps_history:
            # The owner may be deferring its planning, so only a gap before the latest record shows a loss.
            # A record in the future is from before a rewind, and says nothing about how far planning has come.
            planned = (each for each in self._recorded_periods(before) if each <= current)
            self._check_dropped_periods(before, until=max(planned, default=self._first_period))
        launches = self._by_period(self._scheduled_launches())
        earliest = min(self._first_period, current)  # the plan may have begun under a clock that was ahead
        for period in range(earliest - 1, current + 2):
            self._excused_periods.setdefault(period, launches[period])

    def acted(self, before, after, named, *, has_warned):
        """Compare the `Listing` before an action with the list of schedules after it.

        Args:
            named: the names that its commands gave or pruned; None if it may change any.
        """
        self._track_stops()
        old, new = self._timetable, self._oracle.intent.timetable
        self._timetable = new
        # Warnings count the runs of a local hour. Under an odd offset, its two-minute periods straddle those of UTC.
        is_moved_within_local_periods = old != new and old.zone == new.zone != "UTC" and not new.is_daily
        if has_warned or named is None:
            self._excuse(before)
            return
        if is_moved_within_local_periods:
            self._excuse(before)
        definitions = {each["schedule_id"]: _definition(each) for each in after}
        for schedule in before.schedules.values():
            is_asked = f"{schedule['namespace']}/{schedule['name']}" in named
            is_unchanged = definitions.get(schedule["schedule_id"]) == _definition(schedule)
            self._oracle.require(is_asked or is_unchanged, f"rule 4: changed without being asked: {schedule['name']}")

    def _track_stops(self):
        intent, period = self._oracle.intent, self._period_of(self._now_s())
        if self._stopped_since is not None:
            self._stopped_periods.update(range(self._stopped_since, period + 1))
        self._stopped_since = period if intent.pause or not intent.is_defined else None

    def delivered(self, run_id, key):
        """Check a webhook as a receiver that deduplicates by key sees it."""
        due_s = due_s_of(run_id)
        is_same = self._webhook_keys.setdefault(due_s, key) == key
        self._oracle.require(is_same, f"rule 4: a webhook arrived under a second key: {timestamp(due_s)}")

    def check(self, listing):
        """Check the `Listing` at the end of a plan."""
        self._track_stops()
        scheduled = self._scheduled_launches()
        self._check_repeated_periods(scheduled)
        self._check_live_occurrences(listing, scheduled)
        self._check_redefinitions(listing)
        if self._keeps_history:
            self._check_dropped_periods(listing, until=self._period_of(self._now_s()) + 1)
            self._check_dependant(listing, scheduled)

    def _scheduled_launches(self):
        launches = [each for each in self._oracle.launches() if each.work.startswith(SCHEDULE)]
        return [each for each in launches if each.work.endswith(timestamp(each.due_s))]

    def _by_period(self, launches):
        periods = defaultdict(list)
        for launch in launches:
            periods[self._period_of(launch.due_s)].append(launch)
        return periods

    def _check_repeated_periods(self, launches):
        """Rule 1 covers launches under one idempotency key. A second key for a period repeats it too."""
        effects = self._by_period(each for each in launches if each.execution.completed)
        for period, paid in sorted(effects.items()):
            counted = [each for each in paid if each in self._excused_periods.get(period, paid)]
            keys = {each.execution.key for each in counted}
            self._oracle.require(len(keys) <= 1, f"rule 4: a period ran twice: {self._describe(period)}")
            self._oracle.counts["periods with an effect"] += 1
            self._oracle.counts["periods with an effect that rule 4 excuses"] += counted != paid

    def _recorded_periods(self, listing):
        recorded = set()
        for first_s, last_s in map(span_s, _occurrences(listing, SCHEDULE)):
            recorded.update(range(self._period_of(first_s), self._period_of(last_s) + 1))
        return recorded

    def _check_dropped_periods(self, listing, until):
        """Require a run or a skip for each period before `until`. Rule 3 checks that runs launch."""
        accounted = self._recorded_periods(listing) | self._excused_periods.keys() | self._stopped_periods
        for period in range(self._first_period, until):
            # A first run that moves to before the schedule's creation is not owed.
            is_due = self._created_s < self._oracle.intent.due_s(period) <= self._now_s() - _PLANNING_S
            violation = f"rule 4: a period was left out: {self._describe(period)}"
            self._oracle.require(period in accounted or not is_due, violation)

    def _describe(self, period):
        return f"from {timestamp(period * self._oracle.intent.timetable.period_s)}"

    def _check_live_occurrences(self, listing, launches):
        requested = [each.execution for each in launches if each.is_requested]
        for row in _occurrences(listing, SCHEDULE):
            blockers = [each for each in requested if each.run_id == row.get("blocked_by")]
            due_s = span_s(row)[0]
            is_displaced = any(each.started_s < due_s < self._active_until_s(each) for each in blockers)
            violation = f"rule 4: a rerun or backfill displaced a live occurrence: {row['scheduled_for']}"
            self._oracle.require(not is_displaced, violation)

    def _active_until_s(self, execution):
        """Return when a run ended, or became Cancelling or Unknown. Behind those, the overlap policy applies."""
        unknown_s = execution.started_s + (self._timeout_s or math.inf) + UNCONFIRMED_S
        return min(execution.ended_s, execution.cancelled_s, unknown_s)

    def _check_dependant(self, listing, launches):
        """Require a run of the dependant after each success, or a skip if it was paused."""
        occurrences = sorted(_occurrences(listing, DEPENDANT), key=lambda each: bool(each["run_id"]))
        rows = {each["scheduled_for"]: each for each in occurrences}  # a predecessor's run counts before a skip
        succeeded = {each["run_id"]: each for each in listing.in_state("Succeeded")}
        last_launches = {each.execution.run_id: each for each in launches}
        for run_id, launch in last_launches.items():
            if run_id not in succeeded or launch.reported != SUCCEEDED:
                continue
            row = rows.get(timestamp(launch.due_s), {})
            if launch.is_left_out:
                self._oracle.require(row, f"rule 4: the paused dependant recorded nothing: {launch.work}")
            was_resolved = self._oracle.resolved.past_outcomes(f"{DEPENDANT} {timestamp(launch.due_s)}")
            if launch.is_awaited and not was_resolved:
                # A catch-up queues behind any run of the dependant but an uncertain one.
                must_queue = succeeded[run_id]["caught_up"] and not self._oracle.has_had_doubt
                is_queued = launch.is_requested or (must_queue and row.get("blocked_by") in succeeded)
                may_skip = row.get("reason") == "overlap" and not is_queued
                violation = f"rule 4: the dependant did not follow: {launch.work}"
                self._oracle.require(row.get("run_id") or may_skip, violation)

    def _check_redefinitions(self, listing):
        for row in _occurrences(listing, DEPENDANT):
            is_quiet = row["reason"] == "redefined" and not self._oracle.was_warned_of_redefinition
            self._oracle.require(not is_quiet, f"rule 4: an edit skipped a waiting occurrence: {row['scheduled_for']}")
