"""Stores the UTC offsets a schedule is planned with. Voters never consult their own tzdata while applying."""

from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import PinZone
from fencepost.runner.checkpoint.tables.transaction import Commit


def pin_zone(commit: Commit, op: PinZone) -> OpResult:
    """Store the UTC offsets that a schedule is planned with; refuse if it was edited or planned in the meantime."""
    schedule = commit.cache.schedule(op.schedule_id)
    if schedule is None:
        return OpResult("refused", "no_such_schedule")
    if (op.schedule_revision, op.after_ms) != (schedule.definition_revision, schedule.watermark_ms):
        return OpResult("refused", "stale_plan")
    commit.cache.update_schedule(op.schedule_id, zone_offsets=op.offsets, revision=commit.revision)
    commit.mark_changed(f"schedule:{op.schedule_id}")
    return OpResult("done")
