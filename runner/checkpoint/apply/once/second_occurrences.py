"""Finds the skips that no holder settles, because one calendar gave their period two occurrences.

The two were meant as separate work, or `per` is wrong. Only a person can tell. A time that another calendar left behind
is no such occurrence, even if it follows the last retiming: it only stands in for its period.
"""

from msgspec.structs import replace

from fencepost.models.once import PERIOD_OMITTED
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.states.once import Holding, PeriodRecord, stamp_of, with_stamp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit


def is_second_occurrence(commit: Commit, run: Run, holding: Holding) -> bool:
    """Return whether the calendar that gave a run its time gave the period another occurrence, which came first."""
    if run.scheduled_for_ms is None or run.reason == PERIOD_OMITTED:
        return False
    since_ms = retimed_ms(commit, commit.cache.schedule_of(run))
    if run.scheduled_for_ms <= since_ms or _is_stand_in(commit, run):
        return False
    others = (each for each in holding.records if each.schedule_id == run.schedule_id and each.is_scheduled)
    rivals = (each for each in others if since_ms < each.at_ms != run.scheduled_for_ms)
    preceding = (each for each in rivals if each.is_holder or each.at_ms < run.scheduled_for_ms)
    return any(not _has_former_time(commit, each, since_ms) for each in preceding)


def _has_former_time(commit: Commit, record: PeriodRecord, since_ms: int) -> bool:
    """Return whether an earlier calendar gave a run its time, although that follows the retiming."""
    run = None if record.run_id is None else commit.cache.run(record.run_id)
    if run is None:
        return False
    was_due_before = run.moved_ms is not None and run.moved_ms <= since_ms
    was_created_before = run.created_ms < since_ms and commit.has(Feature.ONCE_ACROSS_EDITS)
    return was_due_before or was_created_before or _is_stand_in(commit, run)


def _is_stand_in(commit: Commit, run: Run) -> bool:
    """A dependant's run has its time from the first schedule of its chain."""
    assert run.scheduled_for_ms is not None, "it is an occurrence"
    root = coverage.root_of(commit.tables, commit.cache.schedule_of(run))
    first = queries.run_or_skip_at(commit.tables, root.schedule_id, run.scheduled_for_ms)
    stamps = (stamp_of(each) for each in (run, first) if isinstance(each, Run))
    return any(stamp is not None and stamp.is_stand_in for stamp in stamps)


def precedes_retiming(commit: Commit, schedule: Schedule, record: Run | SkipRange | None) -> bool:
    """Return whether a skip was recorded by the last retiming, or before it. Under `shift`, its time can still be later.

    Ask before the skip is deleted, because its audit event goes with it.
    """
    if not isinstance(record, SkipRange) or not schedule.spec.once:
        return False
    recorded_ms = events.time_at_or_before(commit.tables, record.line_revision)
    return recorded_ms is not None and recorded_ms <= retimed_ms(commit, schedule)


def as_stand_in(commit: Commit, run: Run) -> Run:
    """Return a run whose time is not one of the current calendar, for the caller to store."""
    stamp = stamp_of(run)
    if stamp is None or not commit.has(Feature.ONCE_ACROSS_EDITS):
        return run
    return with_stamp(run, replace(stamp, is_stand_in=True))


def retimed_ms(commit: Commit, schedule: Schedule) -> int:
    """Return since when a schedule has had its times, which for a dependant are those of its chain."""
    root = coverage.root_of(commit.tables, schedule)
    return max(coverage_of(schedule).retimed_ms, coverage_of(root).retimed_ms)
