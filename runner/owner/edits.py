"""Identifies the operations that edit schedules, whose due occurrences must be planned first."""

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, SetEnabled
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.schedule_spec import changed_keys


def edited_schedules(op: Op) -> frozenset[tuple[str, str]]:
    """Return (namespace, name) of each schedule that an operation applies, enables, disables or deletes."""
    match op:
        case Apply(schedules=specs):
            return frozenset((spec.namespace, spec.name) for spec in specs)
        case SetEnabled(namespace=namespace, name=name) | Delete(namespace=namespace, name=name):
            return frozenset({(namespace, name)})
        case _:
            return frozenset()


def is_noop_edit(op: Op, row: Schedule) -> bool:
    """Whether an edit leaves a schedule unchanged, so that it needs no catch-up first."""
    match op:
        case Apply(schedules=specs):
            name = (row.spec.namespace, row.spec.name)
            named = [spec for spec in specs if (spec.namespace, spec.name) == name]
            return not any(changed_keys(row.spec, spec) for spec in named)
        case SetEnabled(enabled=enabled):
            return enabled is row.enabled
        case _:
            return False
