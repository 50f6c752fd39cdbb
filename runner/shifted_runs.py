"""The time to which `shift` has moved a run, as responses give it."""

from msgspec import UNSET, UnsetType

from fencepost.runner.checkpoint.records import Run
from fencepost.runner.ids import format_timestamp


def shifted_to(run: Run) -> str | UnsetType:
    """Return the moved time, unless that is the scheduled time."""
    moved_ms = run.moved_ms
    return UNSET if moved_ms is None or moved_ms == run.scheduled_for_ms else format_timestamp(moved_ms)
