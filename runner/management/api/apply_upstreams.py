"""Keeps an edit of `after` from dropping required occurrences that are due, but that the old upstream has yet to plan.

The edit records a skip for each upstream run that the dependant stops waiting for. An occurrence without a run would get
none, and the new definition is not responsible for it either.
"""

from collections.abc import Iterator

from fencepost.cluster.http.problem import Problem
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.upstreams import follow_upstream
from fencepost.runner.checkpoint.apply.outstanding import has_required_dependant
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.replies import TITLES
from fencepost.runner.schedule_spec import After, FullName, changed_keys


def find_abandoned_upstreams(commit: Commit, op: Apply, plan: Deployment) -> Iterator[Schedule]:
    """Yield the first schedule of each chain that required work leaves, unless the apply changes that one too."""
    declared = {spec.full_name: spec for spec in op.schedules}
    edited = {*plan.new_names, *(row.spec.full_name for row in plan.removed)}
    for spec in op.schedules:
        row = plan.live_row(spec)
        if row is None or not row.enabled or not isinstance(row.spec.trigger, After):
            continue
        if follow_upstream(row.spec, plan.new_names).trigger == follow_upstream(spec, plan.new_names).trigger:
            continue
        if not (row.spec.required or has_required_dependant(commit, row)):
            continue
        root = coverage.root_of(commit.tables, row)
        name = root.spec.full_name
        is_edited = name in edited or (name in declared and changed_keys(root.spec, declared[name]))
        if root.enabled and not is_edited:
            yield root


def require_planned_upstreams(commit: Commit, op: Apply, plan: Deployment) -> None:
    """Raise a 409 if a freeze keeps an abandoned upstream from planning a due occurrence."""
    for root in find_abandoned_upstreams(commit, op, plan) if commit.head.frozen else ():
        if _has_unplanned_occurrence(root, commit.now_ms):
            detail = (
                f"{root.spec.qualified_name} has due occurrences that wait for the end of the freeze, and required work"
                " would stop following them. Run `fencepost unfreeze` before you change its `after`."
            )
            raise Problem(409, TITLES[409], detail, "not_done")


def upstreams_to_plan(commit: Commit, op: Apply, plan: Deployment) -> list[FullName]:
    """Return the schedules whose due occurrences the owner must plan before the apply. A freeze would skip them."""
    if commit.head.frozen:
        return []
    return list(dict.fromkeys(root.spec.full_name for root in find_abandoned_upstreams(commit, op, plan)))


def _has_unplanned_occurrence(schedule: Schedule, now_ms: int) -> bool:
    if schedule.reached_max_runs:
        return False
    try:
        timing = timing_of(schedule.spec, schedule.anchor_ms, offsets=schedule.zone_offsets)
        following = next_run(timing, schedule.watermark_ms)
    except BadExpression:  # it cannot be planned at all
        return False
    return following is not None and following.at_ms <= now_ms
