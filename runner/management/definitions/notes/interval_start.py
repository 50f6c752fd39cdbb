"""The note on a `start` that was probably meant as an interval's first time."""

from collections.abc import Generator

from fencepost.runner.calendar import Timing, next_occurrence
from fencepost.runner.management.definitions.notes.coming_year import split_triggers
from fencepost.runner.schedule_spec import counts_from_apply


def find_start_without_origin(timing: Timing) -> Generator[None, None, list[str]]:
    """Return the note if no trigger has `start` as one of its times, yielding before the search of each."""
    if timing.start_ms is None or not counts_from_apply(timing.trigger):
        return []
    for each in split_triggers(timing):
        yield
        first = next_occurrence(each, timing.start_ms - 1)
        if first is not None and first.at_ms == timing.start_ms:
            return []
    note = (
        "every counts from the apply, so start is not one of its times;"
        " to run at that time and at each interval after it, write it as origin"
    )
    return [note]
