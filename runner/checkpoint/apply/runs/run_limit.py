"""Keeps the count toward `max_runs`, in which each occurrence appears at most once.

An occurrence counts when it gets a run. A skip counts while it is outstanding or resolved as done, so that no later
occurrence takes its place. `SkipRange.counted` stores what a range has added, because a range from before cluster
version 13, or from before the limit or the count's reset, has added nothing.

An operation collects its changes, and `recount` stores their sum. So a run that replaces a counted skip never takes
the schedule to its limit and back.
"""

import sqlite3
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import BACKFILLED, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, NOT_SUCCEEDED, RESTORED, Verdict
from fencepost.runner.checkpoint.states.once import stamp_of, with_stamp
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_done, is_resolved
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import After

RESUMED: Final = "resumed:"
"""Precedes a schedule's ID in a result's `changed`, if it has fallen below its limit and must be planned again."""

_SET_COUNTED: Final = "UPDATE skips SET counted = ? WHERE schedule_id = ? AND first_ms = ?"
_RESET_COUNTED: Final = "UPDATE skips SET counted = NULL WHERE schedule_id = ? AND counted IS NOT NULL"
_RESERVED: Final = "SELECT IFNULL(SUM(counted), 0) FROM skips WHERE schedule_id = ? AND resolution IS NULL"


def counts_skips(commit: Commit, schedule: Schedule) -> bool:
    """Return whether a schedule's skips and backfills count."""
    return schedule.spec.max_runs is not None and commit.has(Feature.COUNTED_SKIPS)


def count_run(commit: Commit, schedule: Schedule) -> None:
    """Count an occurrence that planning has not counted."""
    if counts_skips(commit, schedule):
        commit.cache.count_changes[schedule.schedule_id] += 1
    else:
        _store_count(commit, schedule, schedule.planned_runs + 1)


def counted_period_skip(commit: Commit, run: Run, *, is_reopened: bool = False) -> Run:
    """Return a run that `once` skipped, counted while it is outstanding or resolved as done, or if it runs after all."""
    stamp, schedule = stamp_of(run), commit.cache.schedule_of(run)
    if stamp is None or not counts_skips(commit, schedule):
        return run
    if is_reopened or _counts(run):
        change = int(stamp.is_uncounted)
    else:
        # After an edit the count may have restarted, and one instalment too many is worse than one too few.
        is_own = run.schedule_revision == schedule.definition_revision and run.backlog not in BACKFILLED
        is_dropped = stamp.verdict == "outstanding" and run.state is RunState.SKIPPED and is_resolved(run)
        change = -(is_own and is_dropped and not stamp.is_uncounted)
    if not change:
        return run
    commit.cache.count_changes[run.schedule_id] += change
    return with_stamp(run, replace(stamp, is_uncounted=change < 0))


def before_edit(db: sqlite3.Connection, stored: Schedule) -> None:
    """If an edit revives a deleted schedule and so restarts its count, keep its old skips from lowering that."""
    if stored.deleted_ms is not None and not stored.was_pruned:
        db.execute(_RESET_COUNTED, (stored.schedule_id,))


def recount(commit: Commit) -> None:
    """Store the operation's changes so far. This empties the cache's `skips_to_count` and `count_changes`."""
    changes, written = commit.cache.count_changes, commit.cache.skips_to_count
    for schedule_id, first_ms in sorted(written) if commit.has(Feature.COUNTED_SKIPS) else ():
        if (skip := queries.skip_at(commit.tables, schedule_id, first_ms)) is not None:
            counted = skip.count if _counts(skip) and not _was_counted_by_restore(commit.head, skip) else 0
            commit.tables.execute(_SET_COUNTED, (counted or None, schedule_id, first_ms))
            changes[schedule_id] += counted - (skip.counted or 0)
    for schedule in commit.cache.load_schedules(sorted(each for each, by in changes.items() if by)):
        planned_runs = max(0, schedule.planned_runs + changes[schedule.schedule_id])
        _store_count(commit, schedule, planned_runs)
        if schedule.reached_max_runs and not replace(schedule, planned_runs=planned_runs).reached_max_runs:
            _resume(commit, schedule)
    changes.clear()
    written.clear()


def _counts(skipped: Run | SkipRange) -> bool:
    return is_done(skipped) or (is_outstanding(skipped) and not _repeats_period(skipped))


def _repeats_period(record: Run | SkipRange | None) -> bool:
    """Return whether a new time was skipped because its period has had a run, which has counted."""
    return isinstance(record, SkipRange) and record.reason == EARLIER_DEFINITION


def _was_counted_by_restore(head: Head, skip: SkipRange) -> bool:
    """Return whether a range may be, or copy, one that `materialise` has counted as lost runs."""
    is_lost = head.restored_ms is not None and skip.first_ms <= head.restored_ms
    return skip.reason == RESTORED or (is_lost and skip.reason == NOT_SUCCEEDED and skip.counted is None)


def _store_count(commit: Commit, schedule: Schedule, planned_runs: int) -> None:
    commit.cache.update_schedule(schedule.schedule_id, planned_runs=planned_runs, revision=commit.revision)
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


def _resume(commit: Commit, schedule: Schedule) -> None:
    """Continue from now, as after a raised limit. The times that passed at the limit were never due."""
    if schedule.enabled and not isinstance(schedule.spec.trigger, After):
        watermark_ms = max(schedule.watermark_ms, commit.now_ms)
        commit.cache.update_schedule(
            schedule.schedule_id, watermark_ms=watermark_ms, tail_skip_ms=None, revision=commit.revision
        )
        commit.mark_changed(f"{RESUMED}{schedule.schedule_id}")


def count_backfill(commit: Commit, schedule: Schedule, chosen: Iterable[Verdict]) -> None:
    """Count the runs that a backfill has created."""
    if counts_skips(commit, schedule):
        commit.cache.count_changes[schedule.schedule_id] += sum(map(_is_counted_by_backfill, chosen))


def _is_counted_by_backfill(verdict: Verdict) -> bool:
    """Return whether a backfill counts the new run. An occurrence that may have run may have counted then."""
    record = verdict.record
    if isinstance(record, Run):
        return False  # see `counted_period_skip`
    return verdict.launch is not Launch.POSSIBLE or _is_reserved(record) or _repeats_period(record)


def find_beyond_limit(db: sqlite3.Connection, schedule: Schedule, chosen: Mapping[int, Verdict]) -> list[int]:
    """Return the occurrences of a backfill for which `max_runs` has no room. The oldest get what room there is."""
    if (limit := schedule.spec.max_runs) is None:
        return []
    beyond, counted, used = [], schedule.planned_runs, _used(db, schedule)
    for at_ms, verdict in chosen.items():
        is_reserved = _is_reserved(verdict.record)
        if not _is_counted_by_backfill(verdict):
            continue
        if (used if is_reserved else counted) >= limit:
            beyond.append(at_ms)
        else:
            counted, used = counted + (not is_reserved), used + 1
    return beyond


def has_room_for(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether `max_runs` lets an occurrence get a run: the limit is not reached, or its skip has counted."""
    if not schedule.reached_max_runs:
        return True
    is_reserved = _is_reserved(queries.run_or_skip_at(db, schedule.schedule_id, at_ms))
    return is_reserved and _used(db, schedule) < (schedule.spec.max_runs or 0)


def _is_reserved(record: Run | SkipRange | None) -> bool:
    return isinstance(record, SkipRange) and record.counted is not None


def _used(db: sqlite3.Connection, schedule: Schedule) -> int:
    """Return the count without outstanding skips. They can exceed the limit, if it was lowered or they were copied."""
    reserved: int = db.execute(_RESERVED, (schedule.schedule_id,)).fetchone()[0]
    return schedule.planned_runs - reserved
