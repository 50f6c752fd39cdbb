"""Records a period whose new time preceded a restore. Only the owners of 0.12.0 and earlier found such periods."""

from fencepost.runner.checkpoint.apply.dependants.inherited_skips import mark_if_required, record_for_required
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import RESTORED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, local_date
from fencepost.runner.schedule_spec import Omission


def record_lost(commit: Commit, schedule: Schedule, omission: Omission) -> None:
    """The lost cluster may already have had the new times, and may have run this one."""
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
