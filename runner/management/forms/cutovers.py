"""Describes a change of times that is waiting for its cutover."""

from itertools import islice

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.due_times import without_skips
from fencepost.runner.planning.shift.moves import Placed, upcoming
from fencepost.runner.schedule_spec import at_times


def is_former_time(row: Schedule, at_ms: int) -> bool:
    """Return whether only a schedule's former times give it an occurrence."""
    splice = row.splice
    return splice is not None and splice.since_ms < at_ms <= splice.until_ms and at_ms not in at_times(row.spec.trigger)


def describe_next_runs(row: Schedule, now_ms: int) -> str:
    """Return the note of an apply that has changed a schedule's times.

    Raises:
        BadExpression: see `occurrences`.
    """
    name = row.spec.qualified_name
    runs = list(islice(without_skips(upcoming(row, now_ms)), 2))
    if not runs or row.reached_max_runs:
        return f"{name}: it has no further run"
    note = f"{name}: {'next' if row.enabled else 'once it is enabled, it next'} runs at "
    note += " and at ".join(_describe_run(row, each) for each in runs)
    if is_former_time(row, runs[0].at_ms) and runs[0].at_ms > now_ms:
        return f"{note}; to prevent a run at a former time, apply again with --immediately"
    if row.splice is not None and row.splice.cutover_ms > now_ms:
        return f"{note}; its new times begin after {format_timestamp(row.splice.cutover_ms)}, so that no period gains a run"
    return note


def _describe_run(row: Schedule, run: Placed) -> str:
    remarks = ["former time"] if is_former_time(row, run.at_ms) else []
    remarks += [f"shifted from {format_timestamp(run.at_ms)}"] if run.due_ms != run.at_ms else []
    return format_timestamp(run.due_ms) + (f" ({', '.join(remarks)})" if remarks else "")
