"""Keeps an edit of `after` from silently dropping occurrences that would get no skip.

The edit records a skip for each upstream run that the dependant stops waiting for, up to a limit per apply. An occurrence
without a run or beyond that limit gets none, and the new definition is not responsible for it either. That is refused for
required work, and reported for other work.
"""

import dataclasses
from collections.abc import Iterator

from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.dependants.dependency_edits import missed_successes, read_handover, scheduled_ms
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.upstreams import follow_upstream
from fencepost.runner.checkpoint.apply.deployment.waiting_work import find_dependency_edits
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.forms.due_times import unplanned_runs
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec, changed_keys


def _find_abandoned_upstreams(
    commit: Commit, op: Apply, plan: Deployment
) -> Iterator[tuple[Schedule, ScheduleSpec, Schedule]]:
    """Yield the row and new definition of each dependant that leaves its chain, and that chain's first schedule.

    A chain is left out if the apply changes that schedule too, which plans it.
    """
    declared = {spec.full_name: spec for spec in op.schedules}
    edited = {*plan.new_names, *(row.spec.full_name for row in plan.removed)}
    for spec in op.schedules:
        row = plan.live_row(spec)
        if row is None or not row.enabled or not isinstance(row.spec.trigger, After):
            continue
        if follow_upstream(row.spec, plan.new_names).trigger == follow_upstream(spec, plan.new_names).trigger:
            continue
        root = coverage.root_of(commit.tables, row)
        name = root.spec.full_name
        is_edited = name in edited or (name in declared and changed_keys(root.spec, declared[name]))
        if root.enabled and not is_edited:
            yield row, spec, root


def _leads_to_required(commit: Commit, row: Schedule) -> bool:
    return row.spec.is_required or has_required_dependant(commit, row)


def check_frozen_upstreams(context: Context) -> Iterator[Finding]:
    """Find each dependant that leaves an upstream whose due occurrences a freeze holds back."""
    commit = context.commit
    for row, spec, root in _find_abandoned_upstreams(commit, context.op, context.plan) if commit.head.frozen else ():
        due_ms = _first_unplanned_ms(root, commit.now_ms)
        if due_ms is None or row.spec.shadow or row.reached_max_runs:  # it would not have run them anyway
            continue
        upstream = root.spec.qualified_name
        caution = Caution("frozen_upstream", spec.qualified_name, upstream, old_time=format_timestamp(due_ms))
        code = Code.FROZEN_REQUIRED_WORK if _leads_to_required(commit, row) else Code.FROZEN_UPSTREAM
        yield dataclasses.replace(Finding.to_record(schedule_ops.Finding(caution)), code=code)


def upstreams_to_plan(commit: Commit, op: Apply, plan: Deployment) -> list[FullName]:
    """Return the schedules whose due occurrences the owner must plan before the apply. A freeze would skip them."""
    if commit.head.frozen:
        return []
    abandoned = _find_abandoned_upstreams(commit, op, plan)
    return list(dict.fromkeys(root.spec.full_name for row, _, root in abandoned if _leads_to_required(commit, row)))


def _first_unplanned_ms(schedule: Schedule, now_ms: int) -> int | None:
    """Return the first occurrence that is due but not planned, if there is one."""
    if schedule.reached_max_runs:
        return None
    try:
        following = next(unplanned_runs(schedule), None)
    except BadExpression:  # it cannot be planned at all
        return None
    return following.at_ms if following is not None and following.due_ms <= now_ms else None


def check_skip_limit(context: Context) -> Iterator[Finding]:
    """Find each dependant that has more occurrences to record than the apply still can."""
    commit, db = context.commit, context.db
    budget = commit.displace_budget
    for stored, spec, upstream in find_dependency_edits(commit, context.op, context.plan):
        recorded = read_handover(commit, db, stored, spec, upstream, budget)
        recorded_ids = {run.run_id for run in (*recorded.missed, *recorded.waiting)}
        # One more than the budget shows whether it suffices for the unfinished runs.
        waiting = read_handover(commit, db, stored, spec, upstream, budget + 1).waiting
        last_missed = missed_successes(commit, db, stored, upstream, 1, newest=True)
        left = [run for run in (*waiting, *last_missed) if run.run_id not in recorded_ids]
        budget -= len(recorded_ids)
        if not left:
            continue
        # A pause or deletion excuses what it leaves out.
        is_required = stored.enabled and _leads_to_required(commit, stored)
        code = Code.UNRECORDED_REQUIRED_WORK if is_required else Code.UNRECORDED_SKIPS
        facts = {"upstream": upstream.spec.qualified_name, "example": format_timestamp(scheduled_ms(left[0]))}
        yield Finding(code, spec.qualified_name, facts)
