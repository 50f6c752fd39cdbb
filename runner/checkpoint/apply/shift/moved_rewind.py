"""What a clock rewind must know about `shift`, under which a record's nominal time does not tell when it fell due."""

from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.shift.lost_moves import store_moves
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.schedule_spec import MAX_MOVE_MS, After

_RECORDED_AT: Final = "SELECT at_ms FROM events WHERE revision = ? AND ordinal = ?"
_RUNS: Final = "FROM runs WHERE schedule_id = :id AND scheduled_for_ms > :from"
_IS_EARLY: Final = "IFNULL(triggered_ms, scheduled_for_ms) > :to"
_FIRST_EARLY_RUN: Final = f"SELECT MIN(scheduled_for_ms) {_RUNS} AND {_IS_EARLY}"
_LAST_RUN: Final = f"SELECT MAX(scheduled_for_ms) {_RUNS}"
_LAST_RUN_AHEAD: Final = f"SELECT IFNULL(MAX(scheduled_for_ms), 0) {_RUNS} AND NOT {_IS_EARLY}"


def has_moved_times(commit: Commit, schedule: Schedule) -> bool:
    """Return whether a schedule, or the one whose times it follows, has had `shift`."""
    return schedule.moves is not None or coverage.root_of(commit.tables, schedule).moves is not None


def waits(commit: Commit, schedule: Schedule) -> bool:
    """Return whether `shift` makes the occurrences of a schedule's chain due after their nominal times."""
    shift = coverage.root_of(commit.tables, schedule).spec.shift
    return bool(shift and shift.to == "next")


def last_possible_run_ms(commit: Commit, schedule: Schedule) -> int:
    """Return the last nominal time that has a run, or may have had one before pruning."""
    run_ms: int = commit.tables.execute(_LAST_RUN, {"id": schedule.schedule_id, "from": 0}).fetchone()[0] or 0
    return max(run_ms, schedule.pruned_before_ms or 0)


def early_skips(commit: Commit, schedule: Schedule, to_ms: int) -> list[SkipRange]:
    """Return the skips that were recorded after `to_ms`, and may have been due after it."""
    nearby = coverage.skips_within(commit.tables, schedule.schedule_id, to_ms - MAX_MOVE_MS, MAX_TIMESTAMP_MS, -1)
    return [skip for skip in nearby if _was_recorded_after(commit, schedule, skip, to_ms)]


def first_early_run_ms(commit: Commit, schedule: Schedule, to_ms: int, after_ms: int) -> int | None:
    """Return the first nominal time after `after_ms` of a run that fell due after `to_ms`."""
    values = {"id": schedule.schedule_id, "from": after_ms, "to": to_ms}
    found: int | None = commit.tables.execute(_FIRST_EARLY_RUN, values).fetchone()[0]
    return found


def rewind_moves(commit: Commit, schedule: Schedule, to_ms: int, watermark_ms: int) -> None:
    """Keep the occurrences that were rightly decided ahead of `to_ms` from the planner, which resumes at `watermark_ms`.

    Args:
        schedule: the row before the rewind.
    """
    if schedule.moves is None or isinstance(schedule.spec.trigger, After):
        return
    moves = replace(schedule.move_state, planned_ms=min(schedule.move_state.planned_ms, to_ms))
    if moves.edited_ms > to_ms:  # the wrong time passed over these
        moves = replace(
            moves,
            edited_ms=to_ms,
            unmoved_until_ms=min(moves.unmoved_until_ms, to_ms),
            calendar_from_ms=min(moves.calendar_from_ms, watermark_ms),
            carried=tuple(at_ms for at_ms in moves.carried if at_ms <= to_ms),
            overdue=tuple(at_ms for at_ms in moves.overdue if at_ms <= to_ms),
            paused_until_ms=min(moves.paused_until_ms, watermark_ms),
        )
    ahead_ms = _last_decided_ahead_ms(commit, schedule, to_ms)
    moves = replace(moves, calendar_from_ms=max(moves.calendar_from_ms, ahead_ms))
    if (schedule.pruned_before_ms or 0) > to_ms:
        moves = replace(moves, rewound_ms=to_ms)
    store_moves(commit, schedule, moves)


def decided_until_ms(commit: Commit, schedule: Schedule, to_ms: int) -> int:
    """Return the nominal time up to which the records are not the work of the wrong clock."""
    return to_ms if schedule.moves is None else max(to_ms, _last_decided_ahead_ms(commit, schedule, to_ms))


def _last_decided_ahead_ms(commit: Commit, schedule: Schedule, to_ms: int) -> int:
    """Return the last nominal time after `to_ms` that had its run or skip by then, or 0."""
    values = {"id": schedule.schedule_id, "from": to_ms, "to": to_ms}
    run_ms: int = commit.tables.execute(_LAST_RUN_AHEAD, values).fetchone()[0]
    skips = coverage.skips_within(commit.tables, schedule.schedule_id, to_ms + 1, to_ms + MAX_MOVE_MS, -1)
    return max([run_ms, *(skip.last_ms for skip in skips if not _was_recorded_after(commit, schedule, skip, to_ms))])


def _was_recorded_after(commit: Commit, schedule: Schedule, skip: SkipRange, to_ms: int) -> bool:
    if skip.count > 1 or skip.last_ms > to_ms + MAX_MOVE_MS:  # a longer range is from a time without `shift`
        return skip.last_ms > to_ms
    row = commit.tables.execute(_RECORDED_AT, (skip.line_revision, skip.line_ordinal)).fetchone()
    if row is None or (skip.last_ms <= to_ms and not schedule.spec.shift):
        return skip.last_ms > to_ms
    return bool(row[0] > to_ms)
