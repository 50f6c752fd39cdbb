"""Finds the times inside a skip range at which its suggested backfill starts and ends."""

import sqlite3
from itertools import islice

from fencepost.runner.calendar import BadExpression, next_occurrence, next_run, occurrences
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.planning.calendars import whole_timing


def first_backfilled_ms(
    db: sqlite3.Connection, schedule: Schedule, skip: SkipRange, *, has_known_times: bool
) -> int | None:
    """Return the first time of a range that a backfill would run; None if the schedule has excluded all of them since."""
    if not (schedule.spec.exclude or schedule.spec.calendars):
        return skip.first_ms
    if schedule.moves is not None:  # after `shift`, an outstanding occurrence is owed although its date is excluded
        return skip.first_ms
    try:
        timing = whole_timing(schedule)
        found = next_run(timing, skip.first_ms - 1) if has_known_times else None
        times_ms = [found.at_ms] if found is not None and found.at_ms <= skip.last_ms else []
        for end_ms in (skip.first_ms, skip.last_ms):  # these run even if the calendar no longer has them
            due = next_occurrence(timing, end_ms - 1)
            is_excluded = due is not None and due.at_ms == end_ms and due.skipped is not None
            if not is_excluded and not isinstance(queries.run_or_skip_at(db, schedule.schedule_id, end_ms), Run):
                times_ms.append(end_ms)
    except BadExpression:
        return skip.first_ms
    return min(times_ms, default=None)


def nth_occurrence_ms(schedule: Schedule, first_ms: int, n: int) -> int:
    try:
        timing = whole_timing(schedule)
        return max((each.at_ms for each in islice(occurrences(timing, first_ms - 1), n)), default=first_ms)
    except BadExpression:
        return first_ms
