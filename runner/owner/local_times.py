"""Finds the UTC offset that gives an occurrence its local time.

The owner sends it with the run's first claim, which stores it. No later edit, tzdata update or failover can change it.
Until then it follows from the zones that the schedule has had (`states.zone_history`).
"""

import sqlite3
from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.runner.calendar import Occurrence, Timing, next_occurrence
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.pinned_zone import decode_pin, offset_before_midnight_gap_s, zone_offset_s
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.states.once import received_times_ms
from fencepost.runner.checkpoint.states.zone_history import ZonePeriod, current_period, former_periods
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.ports import CheckpointCache
from fencepost.runner.schedule_spec import After, Cron

_ALL_DST_TIMES: Final = DstPolicy("next", "both")


class _Offset(NamedTuple):
    """What one definition gives for a time.

    Attributes:
        seconds: None if its zone is unknown.
        is_occurrence: a cron expression or an upstream run shows that the time is one of this definition's.
    """

    seconds: int | None = None
    is_occurrence: bool = False


def fixed_offset_s(run: Run) -> int | None:
    """Return a run's UTC offset, or None if no claim has stored one. Jobs and notifications are in UTC."""
    return 0 if run.is_job or run.is_notification else run.utc_offset_s


def find_offset_s(db: sqlite3.Connection, memory: CheckpointCache, run: Run) -> int | None:
    """Return the UTC offset that a run has after its next claim; None if its zone is unknown."""
    if (fixed_s := fixed_offset_s(run)) is not None:
        return fixed_s
    (schedule,) = memory.schedules(db, (run.schedule_id,))
    return run_offset_s(db, schedule, run)


def run_offset_s(db: sqlite3.Connection, schedule: Schedule, run: Run) -> int | None:
    """Return `find_offset_s`, given the run's schedule."""
    if (fixed_s := fixed_offset_s(run)) is not None:
        return fixed_s
    if run.scheduled_for_ms is None:
        return manual_offset_s(db, schedule, run.created_ms)
    return _offset_s(db, schedule, run.scheduled_for_ms, run.created_ms, is_manual=False)


def shifted_offset_s(db: sqlite3.Connection, memory: CheckpointCache, run: Run) -> int | None:
    """Return the UTC offset at a run's moved time, in the zone of its local time; None if unmoved or unknown."""
    at_ms, moved_ms = received_times_ms(run)
    if moved_ms == at_ms:
        return None
    (schedule,) = memory.schedules(db, (run.schedule_id,))
    search = _Search(db, at_ms, run.created_ms, is_manual=False, moved_ms=moved_ms)
    return search.in_schedule(schedule).seconds


def occurrence_offset_s(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> int | None:
    """Return the UTC offset of an occurrence that has no run, if it got one now; None if its zone is unknown."""
    return _offset_s(db, schedule, at_ms, MAX_TIMESTAMP_MS, is_manual=False)


def manual_offset_s(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> int | None:
    """Return the UTC offset of a manual run that is triggered at a time; None if its zone is unknown."""
    return _offset_s(db, schedule, at_ms, at_ms, is_manual=True)


def _offset_s(
    db: sqlite3.Connection, schedule: Schedule, at_ms: int, created_ms: int, *, is_manual: bool
) -> int | None:
    if at_ms > coverage_of(schedule).retimed_ms and not isinstance(schedule.spec.trigger, After):
        # The usual case, which needs no query or calendar.
        zone = schedule.spec.timezone, schedule.zone_offsets
        if offset_before_midnight_gap_s(*zone, at_ms) is None:
            return zone_offset_s(*zone, at_ms)
    return _Search(db, at_ms, created_ms, is_manual=is_manual).in_schedule(schedule).seconds


def with_offset(db: sqlite3.Connection, memory: CheckpointCache, candidate: Claimable) -> Claimable:
    """Add the offset that a stored run's claim will carry."""
    if candidate.lane != Lane.SCHEDULE:
        return candidate  # it is in UTC
    run = memory.run(db, candidate.run_id)
    assert run is not None, "it was listed a moment ago"
    return replace(candidate, utc_offset_s=find_offset_s(db, memory, run))


class _Search:
    """Follows one run's time through former definitions and upstream schedules.

    Args:
        moved_ms: read the offset of the zone that it finds at this time instead.
    """

    def __init__(
        self, db: sqlite3.Connection, at_ms: int, created_ms: int, *, is_manual: bool, moved_ms: int | None = None
    ) -> None:
        self._moved_ms = moved_ms
        self._db = db
        self._created_ms = created_ms
        self._is_manual = is_manual
        self._at_ms = at_ms
        self._visited: set[str] = set()

    def in_schedule(self, schedule: Schedule) -> _Offset:
        """Use the definition that was in force at the time, unless only a later one has an occurrence then.

        For example, a daily job moves from London to Tokyo, and last week is backfilled. London's skipped occurrences
        keep their local times. The days of a pause get Tokyo's times, and so need its offset.
        """
        if schedule.schedule_id in self._visited:
            return _Offset()  # former dependencies can form a cycle
        self._visited.add(schedule.schedule_id)
        candidates = [self._in_period(period) for period in self._periods(schedule)]
        return next((each for each in candidates if each.is_occurrence), candidates[0])

    def _periods(self, schedule: Schedule) -> Iterator[ZonePeriod]:
        """Yield the definitions from the run's time until its creation. There is at least one."""
        # An occurrence at the very time of an edit is planned before it, whereas a manual run follows it.
        since_ms = self._at_ms + 1 if self._is_manual else self._at_ms
        splice = None if self._is_manual else schedule.splice
        is_known = splice is not None and splice.since_ms < self._at_ms  # no later definition has times there
        for period in former_periods(schedule):
            if period.until_ms < since_ms:
                continue
            yield period
            if is_known or period.until_ms > self._created_ms:
                return
        yield current_period(schedule, coverage.upstream_of(self._db, schedule), MAX_TIMESTAMP_MS)

    def _in_period(self, period: ZonePeriod) -> _Offset:
        if period.upstream_id is not None:
            return self._in_upstream(period.upstream_id)
        if period.timezone is None:
            return _Offset()
        seconds = zone_offset_s(period.timezone, period.offsets, self._moved_ms or self._at_ms)
        if seconds is None:
            return _Offset()
        pin = decode_pin(period.timezone, period.offsets)
        timings = (Timing(Cron(cron), period.timezone, policy=_ALL_DST_TIMES, pin=pin) for cron in period.crons)
        rules = {each.rule for each in map(self._occurrence_of, timings) if each is not None}
        if rules == {"gap"} and not self._is_manual:
            # With the new offset, it would do the next day's work, and no run would do its own.
            before_s = offset_before_midnight_gap_s(period.timezone, period.offsets, self._at_ms)
            seconds = seconds if before_s is None else before_s
        return _Offset(seconds, is_occurrence=bool(rules))

    def _in_upstream(self, schedule_id: str) -> _Offset:
        record = queries.run_or_skip_at(self._db, schedule_id, self._at_ms)
        if isinstance(record, Run) and record.utc_offset_s is not None and self._moved_ms is None:
            return _Offset(record.utc_offset_s, is_occurrence=True)
        upstream = queries.schedule(self._db, schedule_id)
        return _Offset() if upstream is None else self.in_schedule(upstream)

    def _occurrence_of(self, timing: Timing) -> Occurrence | None:
        found = next_occurrence(timing, self._at_ms - 1)
        return found if found is not None and found.at_ms == self._at_ms else None
