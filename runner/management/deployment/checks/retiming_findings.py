"""Turns the repeat or the gap of a retiming into a finding."""

from fencepost.models.definitions import Caution
from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.retiming import Gap, Repeat
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.management.deployment.checks.surplus import finding_of_repeat
from fencepost.runner.management.deployment.findings import Code, Finding, Times
from fencepost.runner.schedule_spec import ScheduleSpec


def finding_of(spec: ScheduleSpec, found: Repeat | Gap) -> Finding:
    if isinstance(found, Repeat):
        return finding_of_repeat(spec, Times(found.ran_ms, found.at_ms, found.start_ms))
    needs_force = bool(found.missed_ms) and not found.is_certain
    caution = Caution(_kind_of_gap(found).value, spec.qualified_name, needs_force=needs_force)
    times = Times(found.dropped_ms, found.next_ms, found.start_ms, found.missed_ms)
    return Finding.of_caution(caution).with_times(times)


def with_end_of_pause(finding: Finding, new: Timing) -> Finding:
    """End the pause that leaves out a dependant's repeat before its next run, which `shift` can bring forward."""
    caution, times = finding.caution, finding.times
    if caution is None or times is None or caution.kind != Code.REPEATED_PERIOD or caution.other is None:
        return finding
    if times.start_ms is None or times.start_ms == times.new_ms:
        return finding  # no pause is advised
    due_ms = moved_ms(new, times.start_ms)
    if due_ms is None or due_ms >= times.start_ms:
        return finding
    # A `start` equal to `new_time` would mean that no pause is advised.
    return finding.with_times(times._replace(start_ms=due_ms - 1_000))


def _kind_of_gap(gap: Gap) -> Code:
    if not gap.is_local:
        return Code.SHIFTED_PERIOD
    return Code.SKIPPED_PERIOD if gap.missed_ms or gap.is_current else Code.SKIPPED_DATE
