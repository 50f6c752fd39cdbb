"""Determines where planning starts when a schedule is created, edited or revived."""

from bisect import bisect_right
from typing import Final, NamedTuple

from msgspec import json

from fencepost.runner.checkpoint.apply.dependants.dependency_edits import keeps_upstream
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Cutover
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.schedule_spec import AnyOf, At, Every, ScheduleSpec, at_times, max_lateness_ms

AT_HAS_PASSED: Final = "at_has_passed"
TOO_MANY_INSTANTS: Final = "too_many_instants"


class PlanningStart(NamedTuple):
    """The columns of `Schedule` that determine where its calendar continues."""

    watermark_ms: int
    anchor_ms: int
    defined_ms: int | None


def planning_start(
    spec: ScheduleSpec, stored: Schedule | None, head: Head, version: int, cutover: Cutover | None = None
) -> PlanningStart:
    """Return the watermark, interval anchor and definition time for a definition applied now.

    From cluster version 2, an edit that leaves the calendar alone keeps the stored values.
    """
    if cutover is not None:
        return PlanningStart(max(watermark_ms(spec, stored, head), cutover.planned_ms), cutover.anchor_ms, head.now_ms)
    anchor_ms = -(-head.now_ms // 1000) * 1000
    if stored is not None and stored.deleted_ms is None and stored.spec.trigger == spec.trigger:
        if Feature.EDIT_KEEPS_PLANNING.is_in(version) and keeps_planning(spec, stored):
            return PlanningStart(stored.watermark_ms, stored.anchor_ms, stored.defined_ms)
        if Feature.EDIT_KEEPS_PLANNING.is_in(version) or isinstance(spec.trigger, Every):
            anchor_ms = stored.anchor_ms
    return PlanningStart(watermark_ms(spec, stored, head), anchor_ms, head.now_ms)


def former_times_after(spec: ScheduleSpec, stored: Schedule | None, cutover: Cutover | None) -> str | None:
    """Return `Schedule.former_times` once a definition is applied."""
    if cutover is not None:
        return json.encode(cutover.splice).decode()
    return stored.former_times if stored is not None and has_same_times(spec, stored) else None


def keeps_planning(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether the occurrences since the watermark remain due after an edit.

    Raising `max_runs`, or widening `start` or `end` of an enabled schedule, must not make the past due.
    """
    if stored.deleted_ms is not None:
        return False
    old = stored.spec
    same_bounds = not stored.enabled or (old.start_ms, old.end_ms) == (spec.start_ms, spec.end_ms)
    return has_same_times(spec, stored) and same_bounds and old.shadow == spec.shadow and not stored.reached_max_runs


def new_past_times(spec: ScheduleSpec, stored: Schedule | None, head: Head) -> list[int]:
    """Return the past times that `at` names for the first time and that an apply would launch, oldest first."""
    return [] if spec.shadow else [at_ms for at_ms in _new_at_times(spec, stored, head) if at_ms <= head.now_ms]


def watermark_ms(spec: ScheduleSpec, stored: Schedule | None, head: Head) -> int:
    """Return the time after which occurrences are planned (the watermark) for a definition applied now.

    Only occurrences after the apply are planned. The exception is a new `at` time within the catch-up window: the
    watermark goes just before it, and `Schedule.defined_ms` holds back any recurring triggers. An `after` schedule
    keeps its watermark, because its occurrences arrive late and out of order, unless it leaves shadow mode.
    """
    if stored is not None and keeps_upstream(spec, stored):
        return stored.watermark_ms
    reached_ms = head.now_ms if stored is None else max(stored.watermark_ms, head.now_ms)
    late_ms = min(_new_at_times(spec, stored, head), default=None)
    return reached_ms if late_ms is None else min(reached_ms, late_ms - 1)


def all_times_passed(spec: ScheduleSpec, stored: Schedule | None, head: Head, version: int) -> bool:
    """Return whether a new trigger consists only of `at` times that can no longer be planned.

    Such a time is outside the catch-up window, or already planned, pruned or lost to a restore.
    """
    is_new = stored is None or _was_reset(stored) or stored.spec.trigger != spec.trigger
    if stored is not None and not _was_reset(stored) and Feature.ENDED_EDITS.is_in(version):
        is_new = not {*at_times(spec.trigger)} <= {*at_times(stored.spec.trigger)}
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    if not is_new or not all(isinstance(part, At) for part in parts):
        return False
    return max(at_times(spec.trigger)) <= _unplannable_until_ms(spec, stored, head)


def _was_reset(stored: Schedule) -> bool:
    """Return whether `delete` removed a schedule. The times of a pruned one are not new when it returns."""
    return stored.deleted_ms is not None and not stored.was_pruned


def has_too_many_times(spec: ScheduleSpec) -> bool:
    """Return whether `at` lists more times than one plan can hold."""
    return len(at_times(spec.trigger)) > MAX_WAITING


def _new_at_times(spec: ScheduleSpec, stored: Schedule | None, head: Head) -> list[int]:
    """Return the times that `at` names for the first time and that would still be planned."""
    if not (times_ms := at_times(spec.trigger)):
        return []
    known = () if stored is None or _was_reset(stored) else at_times(stored.spec.trigger)
    new_ms = sorted(set(times_ms).difference(known))
    return new_ms[bisect_right(new_ms, _unplannable_until_ms(spec, stored, head)) :]


def _unplannable_until_ms(spec: ScheduleSpec, stored: Schedule | None, head: Head) -> int:
    """Return the latest time that can get no run: too late, or already planned, pruned, restored or shadowed."""
    floors_ms = [head.now_ms - max_lateness_ms(spec) - 1, head.restored_ms or 0]
    if stored is not None:
        floors_ms += [stored.watermark_ms, stored.pruned_before_ms or 0]
        if stored.spec.shadow and stored.deleted_ms is None:
            floors_ms.append(head.now_ms)  # the other scheduler was responsible until now
    return max(floors_ms)
