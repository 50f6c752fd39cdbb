"""What limits a schedule's runs beyond its definition, and must therefore survive a deployment."""

from fencepost.runner.checkpoint.records import Schedule


def is_paused(row: Schedule) -> bool:
    """Return whether a schedule is disabled, or was when it was pruned."""
    return not row.enabled if row.deleted_ms is None else row.pruned_enabled == 0


def has_progress(row: Schedule) -> bool:
    """Return whether a schedule has used some of its `max_runs`, and no `delete` has reset that."""
    return row.spec.max_runs is not None and row.planned_runs > 0 and (row.deleted_ms is None or row.was_pruned)
