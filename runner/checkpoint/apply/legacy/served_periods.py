"""Updates the periods that earlier definitions of a schedule have served; `tables.legacy.surplus` reads them."""

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET, json
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Review
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import ScheduleSpec, ServedPeriod

MAX_PERIODS: Final = 32
"""Per schedule. The oldest are merged."""


def served_after(
    commit: Commit,
    review: Review | None,
    plan: Deployment,
    spec: ScheduleSpec,
    stored: Schedule | None,
    *,
    is_immediate: bool,
) -> str | None:
    """Return a schedule's `served` column once `spec` has replaced the `stored` definition, if it had one.

    Args:
        is_immediate: its times take effect at once. They may be those of `stored`, which were waiting for their cutover.
    """
    found = plan.served.get(spec.qualified_name, ())
    kept: list[ServedPeriod] = []
    if stored is not None:
        is_retimed = is_immediate or bool(found) or not has_same_times(spec, stored)
        # Applies take turns at one owner, but another owner's may have come between the check and the commit. The
        # count then used an outdated calendar, so what that other apply stored stays in force.
        is_checked = review is not None and stored.definition_revision <= review.revision
        kept = _past_parts(commit, spec, stored) if is_retimed and is_checked else list(stored.served_periods)
    # Occurrences up to the commit belong to the old definition.
    added = [replace(each, from_ms=max(each.from_ms, commit.now_ms + 1)) for each in found]
    periods = [*kept, *added]
    if (excess := len(periods) - MAX_PERIODS) > 0:
        periods = [_merge(periods[: excess + 1]), *periods[excess + 1 :]]
    return json.encode(periods).decode() if periods else None


def with_current_periods(served: str | None, stored: Schedule, now_ms: int) -> str | None:
    """Add the periods that an immediate change has ended early. They skip nothing, but a later cutover awaits their end."""
    periods = [] if served is None else json.decode(served, type=list[ServedPeriod])
    kept = {(each.start_ms, each.end_ms) for each in periods}
    ended = [
        replace(each, until_ms=each.from_ms)
        for each in stored.served_periods
        if now_ms < each.end_ms and (each.start_ms, each.end_ms) not in kept
    ]
    return json.encode([*periods, *ended]).decode() if ended else served


def _merge(periods: Sequence[ServedPeriod]) -> ServedPeriod:
    """Return one period that covers these. If one were dropped, a late rerun of its upstream could pay again."""
    from_ms = min(each.from_ms for each in periods)
    until_ms = max(each.until_ms for each in periods)
    merged = replace(periods[0], end_ms=until_ms, from_ms=from_ms, until_ms=until_ms, is_merged=True)
    merged = replace(merged, dates=UNSET, holders=UNSET)  # no one run accounts for several periods
    return replace(merged, guards_undeclared=periods[-1].guards_undeclared)  # the latest has it if any does


def _past_parts(commit: Commit, spec: ScheduleSpec, stored: Schedule) -> list[ServedPeriod]:
    """Return the periods that have had a surplus occurrence, ended now. A dependant may have yet to decide it."""
    root_id = coverage.root_of(commit.tables, stored).schedule_id if stored.served_periods else stored.schedule_id
    # A `start` leaves no record of the occurrences that it hides. While the times stay, a backfill can still run those.
    keeps_unrecorded = commit.has(Feature.SETTLED_REPEATS) and has_same_times(spec, stored)
    parts = []
    for period in stored.served_periods:
        last_ms = min(period.until_ms - 1, commit.now_ms)
        if last_ms < period.from_ms:
            continue
        span_ms = (period.from_ms, last_ms)
        if keeps_unrecorded or coverage.recorded_times(commit.tables, root_id, span_ms, 1, newest=False):
            parts.append(replace(period, until_ms=last_ms + 1))
    return parts
