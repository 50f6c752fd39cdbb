"""The note on a `start` that was probably meant as an interval's first time."""

from collections.abc import Iterator

from fencepost.runner.calendar import Timing, next_occurrence
from fencepost.runner.schedule_spec import counts_from_apply


def describe_start_without_origin(timing: Timing) -> Iterator[str]:
    if timing.start_ms is None or not counts_from_apply(timing.trigger):
        return
    first = next_occurrence(timing, timing.start_ms - 1)
    if first is None or first.at_ms != timing.start_ms:
        yield (
            "every counts from the apply, so start is not one of its times;"
            " to run at that time and at each interval after it, write it as origin"
        )
