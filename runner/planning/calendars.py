"""Builds the calendar of a stored schedule: its definition's times, spliced to the former ones. See DESIGN.md.

The functions that return a `Timing` raise `BadExpression` for an invalid exclusion.
"""

from fencepost.runner.calendar import Timing, timing_of
from fencepost.runner.checkpoint.records import Schedule


def stored_timing(row: Schedule) -> Timing:
    """Return the calendar that the planner follows."""
    return timing_of(row.spec, row.anchor_ms, row.defined_ms, offsets=row.zone_offsets, splice=row.splice)


def whole_timing(row: Schedule) -> Timing:
    """Like `stored_timing`, but follow several triggers back to before their definition, as a backfill does."""
    return timing_of(row.spec, row.anchor_ms, offsets=row.zone_offsets, splice=row.splice)
