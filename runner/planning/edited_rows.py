"""Predicts a schedule's row after an apply. Unlike `calendars`, this loads the state machine."""

from functools import partial
from typing import Final

from msgspec import json
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.schedules.first_watermark import former_times_after, planning_start
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import Cutover, Replanned
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.schedule_spec import ScheduleSpec

_NEW_ROW: Final = partial(
    Schedule, enabled=True, definition_revision=0, watermark_ms=0, anchor_ms=0, slot_run_id=None, revision=0, digest=""
)


def edited_row(
    row: Schedule | None, spec: ScheduleSpec, head: Head, cutover: Cutover | None, replanned: Replanned | None = None
) -> Schedule:
    """Predict the row that an apply at `head.now_ms` leaves, as far as its calendar and its planning need it."""
    start = planning_start(spec, row, head, VERSION, cutover)
    former_times = former_times_after(spec, row, cutover)
    if row is None:
        row = replace(
            _NEW_ROW(spec, spec.schedule_id),
            created_ms=head.now_ms,
            retimed_ms=head.now_ms,
            served_until_ms=head.now_ms,
        )
    row = replace(row, spec=spec, deleted_ms=None, former_times=former_times, **start._asdict())
    if replanned is None:
        return row
    return replace(row, watermark_ms=replanned.watermark_ms, moves=json.encode(replanned.moves).decode())
