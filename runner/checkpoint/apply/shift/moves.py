"""Stores what the owner has worked out for an edit of a schedule with `shift`. See runner/planning/DESIGN.md."""

from typing import Final

from msgspec import UnsetType
from msgspec.structs import replace

from fencepost.models.shift import SHIFT_REMOVED
from fencepost.runner.checkpoint.apply.dependants.inherited_skips import follow_skips
from fencepost.runner.checkpoint.apply.once.holders import is_blocked
from fencepost.runner.checkpoint.apply.once.skips import judge_skips, skip_held_occurrence
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.apply.shift.lost_moves import store_moves
from fencepost.runner.checkpoint.ops.schedule_ops import Replanned
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit

_EXTEND_SERVED: Final = "UPDATE schedules SET served_until_ms = MAX(served_until_ms, ?) WHERE schedule_id = ?"


def is_current(replanned: Replanned | UnsetType | None, stored: Schedule | None) -> bool:
    """Return whether the owner replanned from this definition. An edit without that could drop a waiting occurrence."""
    if not replanned:
        return False
    if stored is None:
        return replanned.schedule_revision == 0
    return (replanned.schedule_id, replanned.schedule_revision) == (stored.schedule_id, stored.definition_revision)


def store_removal(commit: Commit, replanned: Replanned, before: Schedule) -> None:
    """Store what the removal of a schedule leaves out, and copy that to its dependants, which may be removed next."""
    store_replanned(commit, replanned, before)
    judge_skips(commit)
    follow_skips(commit)


def store_replanned(commit: Commit, replanned: Replanned, before: Schedule | None) -> None:
    """Replace the watermark that a change has just given a schedule, and record the occurrences that it left out.

    Args:
        before: the row before the change. The plans that precede a change may have passed the owner's watermark.
    """
    (schedule,) = commit.cache.load_schedules([replanned.schedule_id])
    watermark_ms = max(replanned.watermark_ms, 0 if before is None else before.watermark_ms)
    commit.cache.update_schedule(schedule.schedule_id, watermark_ms=watermark_ms, revision=commit.revision)
    planned = schedule.move_state  # the plans that precede the change are not in the owner's view
    store_moves(commit, schedule, replace(replanned.moves, waited=planned.waited))
    for each in replanned.skipped:
        if queries.run_or_skip_at(commit.tables, schedule.schedule_id, each.first_ms) is not None:
            continue
        # A deleted schedule's skip ranges are not judged under `once`, but its Skipped runs are.
        if each.reason == SHIFT_REMOVED and is_blocked(commit, schedule, each.first_ms):
            skip_held_occurrence(commit, schedule, each.first_ms, "materialise", None)
        else:
            insert_skip(commit, schedule, (each.first_ms, each.last_ms, each.count), each.reason)
    if replanned.served_until_ms:
        commit.db.execute(_EXTEND_SERVED, (replanned.served_until_ms, schedule.schedule_id))
