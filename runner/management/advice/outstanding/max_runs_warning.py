"""Warns that occurrences which are resolved as done, but have no run, do not count toward `max_runs`."""

import sqlite3
from collections.abc import Iterator, Sequence

from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import RESTORED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage


def uncounted_work_warnings(db: sqlite3.Connection, schedule: Schedule, times_ms: Sequence[int]) -> Iterator[str]:
    """Yield a warning for each limit that leaves out one of these times. An upstream's limit bounds its dependants too."""
    link: Schedule | None = schedule
    while link is not None and link.deleted_ms is None:
        limit = link.spec.max_runs
        if limit is not None and not all(_is_counted(db, link, at_ms) for at_ms in times_ms):
            yield _describe_limit(link, limit)
        link = coverage.upstream_of(db, link)


def _is_counted(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence has a run, or may have had one that a restore lost."""
    record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
    return isinstance(record, Run) or (record is not None and record.reason == RESTORED)


def _describe_limit(schedule: Schedule, limit: int) -> str:
    problem = f"{schedule.spec.qualified_name}: a skipped occurrence that is resolved as done does not count toward"
    problem += f" max_runs = {limit}"
    if schedule.reached_max_runs:
        return f"{problem}, and all of those runs are already planned; check that the work is not done too often"
    left = limit - schedule.planned_runs
    return f"{problem}, so {left} more will run; if that is now too many, lower max_runs or disable the schedule"
