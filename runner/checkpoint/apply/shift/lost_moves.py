"""Records which occurrences may have run before a restore, where their nominal times do not show it."""

from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import Moves

_PLANNED_AHEAD: Final = "SELECT schedule_id FROM schedules WHERE moves IS NOT NULL AND watermark_ms > ? ORDER BY 1"
_WITH_WAITED: Final = "SELECT schedule_id FROM schedules WHERE json_extract(moves, '$.waited') IS NOT NULL ORDER BY 1"


def store_moves(commit: Commit, schedule: Schedule, moves: Moves) -> None:
    """Store a schedule's `Moves`. Its `lost_until_ms` never falls, and also applies to every schedule downstream."""
    _store(commit, schedule, replace(moves, lost_until_ms=schedule.move_state.lost_until_ms))
    extend_lost_history(commit, schedule.schedule_id, moves.lost_until_ms)


def extend_lost_history(commit: Commit, schedule_id: str, until_ms: int) -> None:
    """Count the nominal times up to `until_ms` as lost to a restore, for a schedule and those downstream."""
    (schedule,) = commit.cache.load_schedules([schedule_id])
    if until_ms <= schedule.move_state.lost_until_ms:
        return
    _store(commit, schedule, replace(schedule.move_state, lost_until_ms=until_ms))
    for dependant_id in commit.cache.dependants(*schedule.spec.full_name):
        extend_lost_history(commit, dependant_id, until_ms)


def record_waited(commit: Commit, schedule_id: str, times_ms: Collection[int]) -> None:
    """Exempt nominal times that precede the restore from its doubt, for a schedule and those downstream."""
    if not times_ms:
        return
    (schedule,) = commit.cache.load_schedules([schedule_id])
    moves = schedule.move_state
    _store(commit, schedule, replace(moves, waited=tuple(sorted({*moves.waited, *times_ms}))))
    for dependant_id in commit.cache.dependants(*schedule.spec.full_name):
        record_waited(commit, dependant_id, times_ms)


def on_restore(commit: Commit) -> None:
    """Doubt the occurrences that the backup had decided, whatever their nominal times. They may have been backfilled."""
    waited_ids = [each for (each,) in commit.tables.execute(_WITH_WAITED)]
    for schedule in commit.cache.load_schedules(waited_ids):
        _store(commit, schedule, replace(schedule.move_state, waited=()))
    ahead_ids = [each for (each,) in commit.tables.execute(_PLANNED_AHEAD, (commit.now_ms,))]
    for schedule in commit.cache.load_schedules(ahead_ids):
        extend_lost_history(commit, schedule.schedule_id, schedule.watermark_ms)


def _store(commit: Commit, schedule: Schedule, moves: Moves) -> None:
    encoded = msgspec.json.encode(moves).decode()
    commit.cache.update_schedule(schedule.schedule_id, moves=encoded, revision=commit.revision)
    commit.mark_changed(f"schedule:{schedule.schedule_id}")
