"""Takes an unchanged `id` of `once` as proof of a rename, if the apply prunes the old name."""

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.deployment.pruning import pruned_groups
from fencepost.runner.checkpoint.apply.deployment.renames import would_never_run
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables.deployment.schedule_sources import group_of
from fencepost.runner.checkpoint.tables.once import once_ids
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit


def with_proved_renames(commit: Commit, op: Apply) -> Apply:
    """Add the `renamed_from` that each such definition implies, so that the state machine has nothing to guess."""
    if not (op.pruning or op.withdrawn):
        return op
    db, stated = commit.tables, op.renamed_from or {}
    declared = {spec.full_name for spec in op.schedules}
    # A stored schedule may only take over the `id`, and a definition that has `renamed_from` needs no proof.
    candidates = {spec.full_name: spec for spec in op.schedules if spec.once and spec.qualified_name not in stated}
    live = {name for name, row in schedule_lists.by_name(db, candidates).items() if row.deleted_ms is None}
    proved = {}
    for spec in candidates.values():
        if spec.full_name in live or not spec.once:
            continue
        old = once_ids.last_owner(db, spec.namespace, spec.once.id)
        if old is None or old.deleted_ms is not None or old.spec.full_name in declared:
            continue
        is_pruned = old.spec.full_name in (op.withdrawn or ()) or group_of(db, old.spec.full_name) in pruned_groups(op)
        if is_pruned and not would_never_run(spec, old, commit.now_ms):
            proved[spec.qualified_name] = (old.spec.name,)
    return replace(op, renamed_from=stated | proved) if proved else op
