"""Converts a stored resolution to its API form."""

from msgspec import UNSET, UnsetType

from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.checkpoint.states.resolution import resolution_of
from fencepost.runner.ids import format_timestamp


def resolution_form(record: Run | SkipRange | None, *, with_reason: bool = False) -> ResolutionForm | UnsetType:
    """Return the resolution of a run or skip range, if it has one.

    Args:
        with_reason: the caller may read evidence. The stated reason is free text, which the audit log treats as such.
    """
    resolution = resolution_of(record)
    if resolution is None:
        return UNSET
    return ResolutionForm(
        outcome=resolution.outcome,
        by=resolution.by,
        at=format_timestamp(resolution.at_ms),
        because=resolution.because if with_reason else None,
        contradiction=resolution.contradiction,
    )
