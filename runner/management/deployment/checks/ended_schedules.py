"""Recognizes the edit of a stored schedule that has ended. It stays in its file or code, and must not block an apply."""

from fencepost.runner.calendar import next_run, timing_of
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.schedule_spec import After, Manual, OnEvents, ScheduleSpec, at_times


def stays_ended(spec: ScheduleSpec, row: Schedule | None, now_ms: int) -> bool:
    """Return whether a stored or pruned schedule has no occurrence left, and gets none from this definition."""
    if row is None or (row.deleted_ms is not None and not row.was_pruned):
        return False
    if not {*at_times(spec.trigger)} <= {*at_times(row.spec.trigger)}:
        return False  # a new time is meant to run, even if it is past
    return all(_has_ended(each, row, now_ms) for each in (row.spec, spec))


def _has_ended(spec: ScheduleSpec, row: Schedule, now_ms: int) -> bool:
    if spec.max_runs is not None and row.planned_runs >= spec.max_runs:
        return True
    if isinstance(spec.trigger, After | Manual | OnEvents):
        return spec.end_ms is not None and spec.end_ms < now_ms
    is_bounded = spec.end_ms is not None or bool(at_times(spec.trigger))
    return is_bounded and next_run(timing_of(spec, row.anchor_ms, now_ms), now_ms) is None
