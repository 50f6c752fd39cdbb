"""Stores what the owner's review found about periods without an occurrence. It runs after the definitions are stored."""

from collections.abc import Mapping, Sequence

from fencepost.runner.checkpoint.apply.dependants.inherited_skips import mark_if_required, record_for_required
from fencepost.runner.checkpoint.apply.once import omissions, recording
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.apply.schedules.write_schedules import Edit
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Omitted
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import RESTORED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, local_date
from fencepost.runner.schedule_spec import Omission


def store_omissions(commit: Commit, edits: Sequence[Edit], omitted: Mapping[str, Sequence[Omitted]]) -> None:
    """Replace the omitted periods of each edited schedule. `omitted` is `Deployment.omitted`."""
    for edit in edits:
        found = omitted.get(edit.spec.qualified_name, ())
        had_one = edit.stored is not None and edit.stored.omitted is not None
        if edit.outcome == "unchanged" or (not found and not had_one):
            continue
        schedule = commit.cache.schedule(edit.spec.schedule_id if edit.stored is None else edit.stored.schedule_id)
        assert schedule is not None, "it was stored a moment ago"
        omissions.store(commit, schedule, [each.omission for each in found if not each.is_lost])
        for each in found:
            if each.is_lost:
                _record_lost(commit, schedule, each.omission)


def _record_lost(commit: Commit, schedule: Schedule, omission: Omission) -> None:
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
