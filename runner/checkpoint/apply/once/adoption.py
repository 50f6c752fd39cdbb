"""Records a schedule's earlier runs and resolutions under an `id` that it has just gained.

It reads only the newest. Older history is possibly held, up to the newest record that was not read, and no further.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

from collections.abc import Sequence
from datetime import date
from typing import Final

from msgspec import json
from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once import holders, recording, retention
from fencepost.runner.checkpoint.apply.once.adopted_successes import Source, adopt_successes
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run, due_ms
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.rows import SKIP_COLUMNS
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates
from fencepost.runner.schedule_spec import After

MAX_PER_APPLY: Final = 1_000
"""The runs of one state that an apply reads. Schedules that have only successes take no share, and others at least one."""
MAX_SUCCESSES_PER_APPLY: Final = 4_000
"""The same for Succeeded runs, which cost far less. All schedules share them, and 300 monthly ones get a year each."""
MAX_PER_SCHEDULE: Final = 400
MIN_DOUBTFUL: Final = 8
"""How many records are read at least, of a kind that may hold nothing. Unread ones block their period all the same."""

_LAUNCHED_STATES: Final = (RunState.FAILED, RunState.QUIESCED)
_NEWEST_RUNS: Final = " UNION ALL ".join(
    "SELECT * FROM (SELECT state, run_id FROM runs INDEXED BY runs_of_schedule"
    f" WHERE schedule_id = :id AND state = '{state.value}' ORDER BY run_id DESC"
    f" LIMIT {':launched' if state in _LAUNCHED_STATES else ':doubtful'} + 1)"
    for state in RunState
    if state is not RunState.SUCCEEDED
)
_WITH_OTHER_RECORDS: Final = """
    SELECT value FROM json_each(?)
    WHERE EXISTS (SELECT 1 FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = value AND state < 'Succeeded')
        OR EXISTS (SELECT 1 FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = value AND state > 'Succeeded')
        OR EXISTS (SELECT 1 FROM skips WHERE schedule_id = value)"""
_NEWEST_SKIPS: Final = (
    f"SELECT {SKIP_COLUMNS} FROM skips INDEXED BY skips_of_schedule WHERE schedule_id = ? ORDER BY last_ms DESC LIMIT ?"
)


def adopt(commit: Commit, sources: Sequence[Source]) -> None:
    """Put the history of schedules under `once`. Their runs that have yet to launch are then checked under it too."""
    if not sources:
        return
    schedule_ids = json.encode([each.schedule.schedule_id for each in sources]).decode()
    with_others = {schedule_id for (schedule_id,) in commit.tables.execute(_WITH_OTHER_RECORDS, (schedule_ids,))}
    unread_successes = adopt_successes(commit, sources, _share(MAX_SUCCESSES_PER_APPLY, len(sources)))
    limit = _share(MAX_PER_APPLY, len(with_others))
    for (source, once), unread_success in zip(sources, unread_successes, strict=True):
        unread = [] if unread_success is None else [unread_success]
        if source.schedule_id in with_others:
            unread += _adopt_runs(commit, source, once, limit)
            unread += _adopt_skips(commit, source, once, limit)
        _record_unread(commit, source, once, unread)
        for resolution in period_records.resolutions_of(commit.cache.db, source.schedule_id):
            if resolution.once_id != once.id:
                period_records.put(commit.cache.db, replace(resolution, once_id=once.id))


def _share(budget: int, schedules: int) -> int:
    """Return how many runs of one state each of this many schedules adopts."""
    return min(max(budget // max(schedules, 1), 1), MAX_PER_SCHEDULE)


def _record_unread(commit: Commit, source: Schedule, once: Once, unread: list[tuple[date, int]]) -> None:
    """Make everything up to the newest unread, pruned or lost record possibly held."""
    if source.pruned_before_ms is not None:
        unread.append((day_at(commit, source, source.pruned_before_ms).day, source.pruned_before_ms))
    if manual_ms := retention.pruned_manual_ms(commit, source):
        unread.append((day_at(commit, source, manual_ms, is_manual=True).day, manual_ms))
    if lost_ms := _lost_upstream_ms(commit, source):
        unread.append((day_at(commit, source, lost_ms).day, lost_ms))
    if unread:
        day, until_ms = max(unread)
        recording.put_possible(commit, source, once.id, (0, until_ms), Dates(date.min, day))
    for span_ms in source.early_spans_ms:
        recording.put_possible(commit, source, once.id, span_ms, recording.dates_between(commit, source, *span_ms))


def _lost_upstream_ms(commit: Commit, source: Schedule) -> int:
    """Return the latest time for which an upstream may have started a dependant before a restore; 0 if there is none.

    The dependant's own history does not show that, because only the first schedule of a chain records lost times.
    """
    restored_ms = commit.head.restored_ms
    if restored_ms is None or not commit.has(Feature.ONCE_ACROSS_EDITS):
        return 0
    if not isinstance(source.spec.trigger, After) or coverage_of(source).created_ms > restored_ms:
        return 0
    root = coverage.root_of(commit.tables, source)
    times_ms = coverage.recorded_times(commit.tables, root.schedule_id, (0, restored_ms), 1, newest=True)
    return max([min(root.pruned_before_ms or 0, restored_ms), *times_ms])


def _adopt_runs(commit: Commit, source: Schedule, once: Once, limit: int) -> list[tuple[date, int]]:
    """Stamp and record the newest runs of each other state. Return the date and time of each newest unread one."""
    limits = {"launched": limit, "doubtful": max(limit, MIN_DOUBTFUL)}
    # `adopt` has flushed the cache, and adoption changes no state of a run.
    by_state: dict[RunState, list[str]] = {}
    for state, run_id in sorted(commit.cache.db.execute(_NEWEST_RUNS, {"id": source.schedule_id, **limits})):
        by_state.setdefault(RunState(state), []).append(run_id)
    unread = []
    for state, run_ids in by_state.items():
        commit.cache.load_runs(run_ids)
        is_complete = len(run_ids) <= limits["launched" if state in _LAUNCHED_STATES else "doubtful"]
        for run_id in run_ids:
            run = commit.cache.run(run_id)
            assert run is not None, "it was listed a moment ago"
            if not is_complete and run_id == run_ids[0]:
                unread.append((day_of_run(commit, run).day, due_ms(run)))
                continue
            stamp = holders.current_stamp(commit, run) or holders.adopted_stamp(commit, run, once)
            stamp = rules.with_check(stamp, once)
            commit.cache.put_run(recording.record_stamped_run(commit, run, stamp, commit.cache.attempts(run_id)))
    return unread


def _adopt_skips(commit: Commit, source: Schedule, once: Once, limit: int) -> list[tuple[date, int]]:
    """Record the newest skip ranges that were resolved or may have run. Return the end of the newest unread one."""
    limit = max(limit, MIN_DOUBTFUL)
    skips = [SkipRange(*row) for row in commit.cache.db.execute(_NEWEST_SKIPS, (source.schedule_id, limit + 1))]
    for skip in skips[:limit]:
        if skip.resolution is not None:
            recording.put_resolved_range(commit, source, once.id, skip, work=None)
        if skip.reason in recording.MAY_HAVE_RUN:
            dates = recording.dates_between(commit, source, skip.first_ms, skip.last_ms)
            recording.put_possible(commit, source, once.id, (skip.first_ms, skip.last_ms), dates)
    return [(day_at(commit, source, skip.last_ms).day, skip.last_ms) for skip in skips[limit:]]
