"""Adds to an apply the UTC offsets that the state machine needs for the dates of schedules with `once`."""

from msgspec.structs import replace

from fencepost.runner.calendar.zone_cutover import first_offsets
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.schedule_spec import After


def with_zone_offsets(op: Apply, now_ms: int) -> Sliced[Apply]:
    """Return the apply with the offsets of each zone that it needs, yielding between zones."""
    declaring = [spec for spec in op.schedules if spec.once]
    # A dependant has the local time of its chain's first schedule.
    has_dependant = any(isinstance(spec.trigger, After) for spec in declaring)
    offsets = {}
    for zone in sorted({spec.timezone for spec in (op.schedules if has_dependant else declaring)} - {"UTC"}):
        offsets[zone] = first_offsets(zone, now_ms)
        yield
    return replace(op, zone_offsets=offsets) if offsets else op
