"""Finds the dependants that are not idempotent, and that a change of times further up their chain makes run more often."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression, Timing, next_run, timing_of
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.management.deployment.checks.chains import chain_after_apply
from fencepost.runner.management.deployment.checks.cutovers import Change
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Finding
from fencepost.runner.schedule_spec import After, AnyOf, Cron, Every, ScheduleSpec

_HOUR_MS: Final = 3_600_000
_DAY_MS: Final = 24 * _HOUR_MS
_WINDOWS_MS: Final = ((4 * 365 + 1) * _DAY_MS, 91 * _DAY_MS, 7 * _DAY_MS, _DAY_MS, _HOUR_MS, 60_000)
"""Longest first. Each holds whole cycles of the calendars that fit into it, wherever it begins."""
_MAX_COUNTED: Final = 200
"""Occurrences are counted in the longest window in which the old calendar has fewer than this."""


def read_payments(context: Context, change: Change) -> list[ScheduleSpec]:
    """Return the dependants that are not idempotent, and that take their times from a changed definition."""
    chain = () if change.spec.shadow else chain_after_apply(context, change.spec, change.source)
    dependants = [spec for spec, _ in chain if isinstance(spec.trigger, After) and not spec.shadow]
    return [spec for spec in dependants if is_not_idempotent(spec)]


def check_frequency(context: Context, change: Change, payments: list[ScheduleSpec]) -> Iterator[Finding]:
    if not (payments and _is_more_frequent(change, context.commit.now_ms)):
        return
    for spec in payments:
        assert isinstance(spec.trigger, After), "`read_payments` returns only dependants"
        caution = Caution("more_runs", spec.qualified_name, f"{spec.namespace}/{spec.trigger.schedule}")
        yield Finding.to_record(schedule_ops.Finding(caution))


def _is_more_frequent(change: Change, now_ms: int) -> bool:
    old_spec, (new_spec, _) = change.old_root.spec, change.new_root
    if not all(isinstance(each.trigger, Cron | Every | AnyOf) for each in (old_spec, new_spec)):
        return False  # a list of times has no frequency
    try:
        old, new = timing_of(old_spec, change.old_root.anchor_ms), timing_of(new_spec, now_ms)
        old_times_ms = list(islice(_times_until(old, now_ms, now_ms + _WINDOWS_MS[0]), _MAX_COUNTED))
        for window_ms in _WINDOWS_MS:
            until_ms = now_ms + window_ms
            old_count = sum(at_ms <= until_ms for at_ms in old_times_ms)
            if old_count < _MAX_COUNTED:
                # One more may only be a time that has moved across the window's edge.
                new_times_ms = list(islice(_times_until(new, now_ms, until_ms), old_count + 2))
                return len(new_times_ms) > old_count + 1
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return False
    return False


def _times_until(timing: Timing, after_ms: int, until_ms: int) -> Iterator[int]:
    """Yield a calendar's times, whatever its bounds and exclusions: those say when it runs, and not how often."""
    unbounded = replace(timing, start_ms=None, end_ms=None, exclusions=NO_EXCLUSIONS)
    while (following := next_run(unbounded, after_ms)) is not None and following.at_ms <= until_ms:
        after_ms = following.at_ms
        yield after_ms
