"""Builds the calendar of a stored schedule: its definition's times, spliced to the former ones. See DESIGN.md.

The functions that return a `Timing` raise `BadExpression` for an invalid exclusion.
"""

from functools import partial
from typing import Final

from msgspec import json
from msgspec.structs import replace

from fencepost.runner.calendar import Timing, timing_of
from fencepost.runner.checkpoint.apply.schedules.first_watermark import former_times_after, planning_start
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import Cutover, Replanned
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.schedule_spec import ScheduleSpec

_NEW_ROW: Final = partial(
    Schedule, enabled=True, definition_revision=0, watermark_ms=0, anchor_ms=0, slot_run_id=None, revision=0, digest=""
)


def stored_timing(row: Schedule) -> Timing:
    """Return the calendar that the planner follows."""
    return timing_of(row.spec, row.anchor_ms, row.defined_ms, offsets=row.zone_offsets, splice=row.splice)


def whole_timing(row: Schedule) -> Timing:
    """Like `stored_timing`, but follow several triggers back to before their definition, as a backfill does."""
    return timing_of(row.spec, row.anchor_ms, offsets=row.zone_offsets, splice=row.splice)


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
