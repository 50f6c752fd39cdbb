"""Calendar functions that take a bare trigger and also return local times."""

from dataclasses import dataclass

from fencepost.runner.calendar import Plan, Timing, next_occurrence
from fencepost.runner.calendar import plan as plan_of
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.zones import zone
from fencepost.runner.schedule_spec import CatchUp, TriggerSpec


@dataclass(frozen=True)
class Planned:
    """An occurrence, its local time and the DST rule that applied, if any."""

    at_ms: int
    local: str
    rule: str | None


def next_after(trigger: TriggerSpec, timezone: str, anchor_ms: int, after_ms: int) -> Planned | None:
    """Return the first occurrence strictly after `after_ms`."""
    found = next_occurrence(Timing(trigger, timezone, anchor_ms), after_ms)
    return None if found is None else Planned(found.at_ms, format_local_time(found.at_ms, zone(timezone)), found.rule)


HOURLY = CatchUp()


def plan(
    trigger: TriggerSpec, zone: str, anchor_ms: int, watermark_ms: int, now_ms: int, catch_up: CatchUp = HOURLY
) -> Plan:
    """Return the due and missed occurrences after the watermark, up to `now_ms`."""
    return plan_of(Timing(trigger, zone, anchor_ms), catch_up, watermark_ms, now_ms)
