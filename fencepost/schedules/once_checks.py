"""The mistakes with `once` that `fencepost validate` can find without a cluster."""

from collections.abc import Mapping, Sequence
from functools import cache
from typing import Final

from fencepost.errors import InputError
from fencepost.models.once import Per
from fencepost.runner.calendar import Timing, timing_of
from fencepost.runner.calendar.due_twice import DueTwice, find_due_twice
from fencepost.runner.calendar.wall import DAY_S
from fencepost.runner.schedule_spec import After, Every, FullName, ScheduleSpec, counts_from_apply

_SHORTEST_DAYS: Final[Mapping[Per, int]] = {"day": 1, "week": 7, "month": 28, "quarter": 90, "year": 365}


def check_once(specs: Sequence[ScheduleSpec], now_ms: int) -> None:
    """Raise `InputError` for a shared `id`, or a schedule that is due twice in a period. `after` must have no cycle."""
    declared = {spec.full_name: spec for spec in specs}
    owners: dict[tuple[str, str], ScheduleSpec] = {}
    search = cache(_find_due_twice)  # for this call only
    for spec in specs:
        if not spec.once:
            continue
        owner = owners.setdefault((spec.namespace, spec.once.id), spec)
        if owner is not spec:
            raise InputError(
                f'schedule {spec.qualified_name}: {owner.qualified_name} has the same `once` id, "{spec.once.id}";'
                " give each its own id"
            )
        root = _root_of(spec, declared)
        if root is not None and (found := search(timing_of(root, now_ms // 1000 * 1000), spec.once.per, now_ms)):
            upstream = None if root is spec else root.qualified_name
            raise InputError(f"schedule {spec.qualified_name}: {found.describe(upstream)}")


def _root_of(spec: ScheduleSpec, declared: Mapping[FullName, ScheduleSpec]) -> ScheduleSpec | None:
    if not isinstance(spec.trigger, After):
        return spec
    upstream = declared.get((spec.namespace, spec.trigger.schedule))
    return None if upstream is None else _root_of(upstream, declared)


def _find_due_twice(timing: Timing, per: Per, now_ms: int) -> DueTwice | None:
    is_too_short = isinstance(timing.trigger, Every) and timing.trigger.interval_s < _SHORTEST_DAYS[per] * DAY_S
    if counts_from_apply(timing.trigger) and not is_too_short:
        return None  # the answer depends on when it was applied
    steps = find_due_twice(timing, per, now_ms)
    try:
        while True:
            next(steps)
    except StopIteration as end:
        found: DueTwice | None = end.value
        return found
