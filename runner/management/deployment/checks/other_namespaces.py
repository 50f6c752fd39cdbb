"""Finds the schedules that a set keeps in another namespace, although it may have moved them."""

from collections.abc import Iterator

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment.former_names import declared_former_names, source_of
from fencepost.runner.checkpoint.apply.deployment.pruning import MAX_ROWS
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import schedule_lists
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Finding
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import (
    ScheduleSpec,
    effect_of,
    program_of,
)


def check_other_namespaces(context: Context) -> Iterator[Finding]:
    """Find each schedule that its set also keeps in another namespace, if the caller can see that."""
    db, op, plan, principal = context.db, context.op, context.plan, context.request.principal
    if not op.origin or op.origin.source == "client":
        return
    declared = {
        (name, source_of(op, index)): spec
        for index, spec in enumerate(op.schedules)
        if not spec.is_rule and (op.origin.set_name or plan.live_row(spec) is None)
        for name in (spec.name, *declared_former_names(op, spec))
    }
    if not declared:
        return
    handled = {*plan.rows, *plan.new_names, *plan.pruned_names, *(op.withdrawn or ())}
    found = schedule_lists.namesakes(db, {name for name, _ in declared}, op.origin.set_name, principal.namespaces)
    ids = [schedule_id for full_name, schedule_id in found.items() if full_name not in handled]
    for row in schedule_lists.by_id(db, ids[:MAX_ROWS]):
        key = (row.spec.name, row.applied_by)
        spec = declared.get(key)
        if spec is None or spec.namespace == row.spec.namespace:
            continue
        if _may_be_copy(spec, row, is_new=plan.live_row(spec) is None):
            del declared[key]
            caution = Caution("other_namespace", spec.qualified_name, row.spec.qualified_name)
            yield Finding.to_record(schedule_ops.Finding(caution))


def _may_be_copy(spec: ScheduleSpec, row: Schedule, *, is_new: bool) -> bool:
    """Return whether a definition may do the work of its namesake in another namespace."""
    target = default_target(spec)
    other = default_target(row.spec)
    if row.set_name is None:  # only the target shows that they are related
        return effect_of(target) == effect_of(other)
    # A move may come with an edit. Later applies keep warning for as long as both run one task or command.
    return is_new or program_of(target) == program_of(other)
