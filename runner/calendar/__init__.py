"""Computes when schedules are due. All functions are pure: callers pass in the current time.

Times named `_ms` or `_s` are Unix time, unless they are described as wall times (see `wall`).
"""

from fencepost.runner.calendar.definition import jittered_starts_ms, timing_of
from fencepost.runner.calendar.errors import BadExpression
from fencepost.runner.calendar.planning import ForcedSkip, Plan, plan, plan_all, plan_shadow, plan_skipped
from fencepost.runner.calendar.tally import Tally, tallies
from fencepost.runner.calendar.timestamps import parse_timestamp_ms
from fencepost.runner.calendar.timing import (
    Occurrence,
    Timing,
    check_timing,
    describe_rule,
    next_occurrence,
    next_run,
    occurrences,
)
from fencepost.runner.calendar.trigger import check_trigger

__all__ = [
    "BadExpression",
    "ForcedSkip",
    "Occurrence",
    "Plan",
    "Tally",
    "Timing",
    "check_timing",
    "check_trigger",
    "describe_rule",
    "jittered_starts_ms",
    "next_occurrence",
    "next_run",
    "occurrences",
    "parse_timestamp_ms",
    "plan",
    "plan_all",
    "plan_shadow",
    "plan_skipped",
    "tallies",
    "timing_of",
]
