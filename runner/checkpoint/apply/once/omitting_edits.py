"""Stores what the owner's review found about periods without an occurrence. It runs after the definitions are stored."""

from collections.abc import Mapping, Sequence

from fencepost.runner.checkpoint.apply.legacy.left_out import record_lost
from fencepost.runner.checkpoint.apply.once import omissions
from fencepost.runner.checkpoint.apply.schedules.write_schedules import Edit
from fencepost.runner.checkpoint.ops.schedule_ops import Omitted
from fencepost.runner.checkpoint.tables.transaction import Commit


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
                record_lost(commit, schedule, each.omission)
