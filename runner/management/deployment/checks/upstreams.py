"""Keeps an edit of `after` from silently dropping occurrences that would get no skip.

The edit records a skip for each upstream run that the dependant stops waiting for, up to a limit per apply. An occurrence
without a run or beyond that limit gets none, and the new definition is not responsible for it either. That is refused for
required work, and reported for other work.
"""

from collections.abc import Iterator

from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.upstreams import follow_upstream
from fencepost.runner.checkpoint.apply.deployment.waiting_work import find_dependency_edits
from fencepost.runner.checkpoint.apply.new_runs.dependency_edits import missed_successes, read_handover, scheduled_ms
from fencepost.runner.checkpoint.apply.outstanding import has_required_dependant
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import coverage
from fencepost.runner.checkpoint.tables.transaction import MAX_DISPLACED, Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.deployment_text import advise_on_frozen_upstream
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
    return bool(row.spec.required) or has_required_dependant(commit, row)


def check_frozen_upstreams(commit: Commit, op: Apply, plan: Deployment) -> list[Caution]:
    """Return a caution for each dependant that leaves an upstream whose due occurrences a freeze holds back.

    Raises:
        Problem: 409 if required work would lose them.
    """
    cautions = []
    for row, spec, root in _find_abandoned_upstreams(commit, op, plan) if commit.head.frozen else ():
        due_ms = _first_unplanned_ms(root, commit.now_ms)
        if due_ms is None:
            continue
        name = root.spec.qualified_name
        if _leads_to_required(commit, row):
            detail = (
                f"{name} has due occurrences that wait for the end of the freeze, and required work"
                f" would stop following them. To keep that work, {advise_on_frozen_upstream(name)}."
            )
            raise Problem(409, "Conflict", detail, "not_done")
        if not (row.spec.shadow or row.reached_max_runs):  # it would not have run them anyway
            cautions.append(Caution("frozen_upstream", spec.qualified_name, name, old_time=format_timestamp(due_ms)))
    return cautions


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
        timing = timing_of(schedule.spec, schedule.anchor_ms, offsets=schedule.zone_offsets)
        following = next_run(timing, schedule.watermark_ms)
    except BadExpression:  # it cannot be planned at all
        return None
    return following.at_ms if following is not None and following.at_ms <= now_ms else None


def check_skip_limit(commit: Commit, op: Apply, plan: Deployment) -> list[str]:
    """Return a warning for each dependant that has more occurrences to record than the apply still can.

    Raises:
        Problem: 409 if required work waits for one of those.
    """
    db, budget, warnings = commit.tables, commit.displace_budget, []
    for stored, spec, upstream in find_dependency_edits(commit, op, plan):
        recorded = read_handover(commit, db, stored, spec, upstream, budget)
        recorded_ids = {run.run_id for run in (*recorded.missed, *recorded.waiting)}
        # One more than the budget shows whether it suffices for the unfinished runs.
        waiting = read_handover(commit, db, stored, spec, upstream, budget + 1).waiting
        last_missed = missed_successes(commit, db, stored, upstream, 1, newest=True)
        left = [run for run in (*waiting, *last_missed) if run.run_id not in recorded_ids]
        budget -= len(recorded_ids)
        if not left:
            continue
        name, upstream_name = spec.qualified_name, upstream.spec.qualified_name
        limit = f"one apply records at most {MAX_DISPLACED:,} skipped occurrences of dependants"
        # A pause or deletion excuses what it leaves out.
        if stored.enabled and _leads_to_required(commit, stored):
            detail = (
                f"{name} would stop waiting for runs of {upstream_name}, and required work would lose them: {limit}."
                f" Change fewer dependants at a time, or apply after {upstream_name} has finished."
            )
            raise Problem(409, "Conflict", detail, "not_done")
        example = format_timestamp(scheduled_ms(left[0]))
        warnings.append(
            f"{name}: {limit}, so some that it leaves out have no record, such as {example};"
            f" compare its runs with those of {upstream_name}"
        )
    return warnings
