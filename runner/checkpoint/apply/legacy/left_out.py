"""Records the periods that a change of times left out. Only the owners of 0.12.0 and earlier found such periods."""

from collections.abc import Sequence

from fencepost.runner.checkpoint.apply.dependants.inherited_skips import mark_if_required, record_for_required
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED, RESTORED, RETIMED
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, local_date
from fencepost.runner.schedule_spec import Omission


def record_left_out(commit: Commit, schedule_id: str, times_ms: Sequence[int], *, is_new: bool) -> None:
    """Record these occurrences of required work as skipped. A new schedule has some only if it replaces another."""
    if is_new and not commit.has(Feature.SETTLED_REPEATS):
        return
    for at_ms in times_ms:
        schedule = commit.cache.schedule(schedule_id)
        assert schedule is not None, "it was stored a moment ago"
        will_be_planned = at_ms > schedule.watermark_ms
        if not will_be_planned and queries.run_or_skip_at(commit.tables, schedule_id, at_ms) is None:
            _insert_left_out(commit, schedule, at_ms)


def _insert_left_out(commit: Commit, schedule: Schedule, at_ms: int) -> None:
    """A new dependant waits for an upstream that has yet to do this time's work, so that no backfill bypasses that."""
    upstream = coverage.upstream_of(commit.tables, schedule)
    awaited = None if upstream is None else queries.run_or_skip_at(commit.tables, upstream.schedule_id, at_ms)
    run = awaited if isinstance(awaited, Run) else None
    if awaited is None or is_done(awaited) or (run is not None and run.state is RunState.SUCCEEDED):
        insert_skip(commit, schedule, (at_ms, at_ms, 1), RETIMED)
    else:
        insert_skip(commit, schedule, (at_ms, at_ms, 1), NOT_SUCCEEDED, None if run is None else run.run_id)


def record_lost(commit: Commit, schedule: Schedule, omission: Omission) -> None:
    """Record a new time that preceded a restore. The lost cluster may already have had it, and may have run it."""
    at_ms = omission.at_ms
    if at_ms > schedule.watermark_ms or queries.run_or_skip_at(commit.tables, schedule.schedule_id, at_ms) is not None:
        return
    insert_skip(commit, schedule, (at_ms, at_ms, 1), RESTORED)
    if commit.has(Feature.ONCE_ACROSS_EDITS):
        # No pause excuses it, because one may end before the former time, and nothing records the period then.
        mark_if_required(commit, schedule, at_ms)
        record_for_required(commit, schedule, at_ms, includes_paused=True)
    if once := schedule.spec.once:  # after a change of zone, the skip's own date is only a guess
        day = local_date(at_ms, omission.utc_offset_s)
        recording.put_possible(commit, schedule, once.id, (at_ms, at_ms), Dates(day, day))
