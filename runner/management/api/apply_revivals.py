"""Names the occurrences that a pruned schedule has missed, in the apply that revives it.

These are warnings and not cautions: `--strict` must not stand in the way of a rollback.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.calendar.retiming import last_occurrence_ms
from fencepost.runner.checkpoint.apply.new_runs.dependency_edits import missed_successes, scheduled_ms
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import After, Manual, ScheduleSpec

_LAST_DELETION: Final = "SELECT at_ms, json_extract(fact, '$.reason') FROM events WHERE op = 'delete' AND why = ? ORDER BY at_ms DESC LIMIT 1"


def revival_warnings(commit: Commit, spec: ScheduleSpec, row: Schedule | None) -> list[str]:
    """Return a warning if a definition revives a pruned schedule that would have run meanwhile."""
    if row is None or row.deleted_ms is None or not row.was_pruned or spec.is_rule:
        return []
    if row.reached_max_runs or row.spec.shadow or spec.shadow:
        return []
    # A pause would have stopped it anyway, for as long as that lasted.
    resumed_ms = row.deleted_ms if row.pruned_enabled else row.pruned_resume_ms
    if resumed_ms is None or resumed_ms > commit.now_ms:
        return []
    if not isinstance(row.spec.trigger, After):
        return _calendar_warnings(spec, row, max(resumed_ms - 1, row.watermark_ms), commit.now_ms)
    upstream = coverage.upstream_of(commit.tables, row)
    missed = () if upstream is None else missed_successes(commit, commit.tables, row, upstream)
    times_ms = [scheduled_ms(run) for run in missed]
    return _describe(spec, times_ms, can_backfill=not isinstance(spec.trigger, Manual))


def repeated_revival_warnings(db: sqlite3.Connection, row: Schedule) -> list[str]:
    """Return the warning again for a schedule that an earlier try of the same request revived."""
    deleted_ms, reason = db.execute(_LAST_DELETION, (row.spec.qualified_name,)).fetchone() or (0, None)
    if reason != "pruned" or not row.enabled or row.spec.shadow or row.spec.is_rule or row.defined_ms is None:
        return []
    first_ms, last_ms, count = coverage.left_by_pause_since(db, row.schedule_id, deleted_ms)
    if count or isinstance(row.spec.trigger, After):
        return _describe(row.spec, [first_ms, last_ms] if count else [], can_backfill=True)
    if row.retimed_ms == row.defined_ms:
        return []  # the times that it missed went with its old definition
    return _calendar_warnings(row.spec, row, deleted_ms, row.defined_ms)


def _calendar_warnings(spec: ScheduleSpec, row: Schedule, after_ms: int, until_ms: int) -> list[str]:
    is_same = has_same_times(spec, row)
    # A tombstone has lost its exclusions.
    followed = spec if is_same else replace(row.spec, exclude=spec.exclude, calendars=spec.calendars)
    try:
        timing = timing_of(followed, row.anchor_ms)
        first = next_run(timing, after_ms)
        if first is None or first.at_ms > until_ms:
            return []
        last_ms = last_occurrence_ms(timing, first.at_ms, until_ms)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return []
    return _describe(spec, [first.at_ms, last_ms], can_backfill=is_same)


def _describe(spec: ScheduleSpec, times_ms: Sequence[int], *, can_backfill: bool) -> list[str]:
    if not times_ms:
        return []
    name, first, last = spec.qualified_name, format_timestamp(times_ms[0]), format_timestamp(times_ms[-1])
    missed = f"the occurrence of {first}" if first == last else f"the occurrences from {first} to {last}"
    command = f"backfill {name} --from {first} --to {last}" if can_backfill else f"trigger {name}"
    return [f"{name}: it missed {missed} while it was pruned; if that work is still needed, run `fencepost {command}`"]
