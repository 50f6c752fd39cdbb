"""Finds the dependent occurrences that an apply would skip as `redefined`."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.dependants.dependency_edits import may_leave_skips, read_handover, scheduled_ms
from fencepost.runner.checkpoint.apply.deployment import upstreams
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment, strict_refusal
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import After, Manual, ScheduleSpec


class DependencyEdit(NamedTuple):
    """A definition that revives a dependant or ends its dependency, with its stored row and its upstream so far."""

    stored: Schedule
    spec: ScheduleSpec
    upstream: Schedule


def check_waiting_work(commit: Commit, op: Apply, plan: Deployment) -> Deployment | OpResult:
    """Return the plan with a caution for each dependant that stops waiting, or the refusal of a strict apply."""
    cautions = [*plan.cautions, *_find_redefined(commit, op, plan)]
    if op.review and op.review.is_strict and cautions:
        return strict_refusal(cautions)
    return replace(plan, cautions=cautions)


def find_dependency_edits(commit: Commit, op: Apply, plan: Deployment) -> Iterator[DependencyEdit]:
    """Yield the edits of an apply that may leave skips, in its order."""
    # A shadow's occurrences are another scheduler's to run.
    rows = {name: row for name, row in plan.rows.items() if type(row.spec.trigger) is After and not row.spec.shadow}
    if not rows:
        return
    db, renames = commit.tables, upstreams.Renames(plan.new_names, plan.temporary_names)
    for spec in upstreams.with_current_upstreams(db, op.schedules, renames.new_names):
        row = rows.get(spec.full_name)
        if row is None:
            continue
        compared = upstreams.row_to_compare(row, spec, renames)
        upstream = coverage.upstream_of(db, row) if may_leave_skips(commit, compared, spec) else None
        if upstream is not None:
            yield DependencyEdit(compared, spec, upstream)


def _find_redefined(commit: Commit, op: Apply, plan: Deployment) -> Iterator[Caution]:
    for stored, spec, upstream in find_dependency_edits(commit, op, plan):
        handover = read_handover(commit, commit.tables, stored, spec, upstream, commit.displace_budget)
        times = [format_timestamp(scheduled_ms(run)) for run in handover.waiting]
        if not times:
            continue
        can_backfill = not (spec.shadow or isinstance(spec.trigger, Manual))
        yield Caution(
            "redefined",
            spec.qualified_name,
            other=upstream.spec.qualified_name,
            old_time=times[0],
            first_missed=times[0] if can_backfill else None,
            last_missed=times[-1] if can_backfill else None,
        )
