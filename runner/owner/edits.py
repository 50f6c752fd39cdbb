"""Identifies the operations that edit schedules, whose due occurrences must be planned first."""

from collections.abc import Iterator, Mapping

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, SetEnabled
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.schedule_spec import Manual, OnEvents, changed_keys


def edited_schedules(op: Op) -> frozenset[tuple[str, str]]:
    """Return (namespace, name) of each schedule that an operation applies, renames, enables, disables or deletes."""
    match op:
        case Apply(schedules=specs):
            return frozenset((spec.namespace, spec.name) for spec in specs).union(op.affected or ())
        case SetEnabled(namespace=namespace, name=name) | Delete(namespace=namespace, name=name):
            return frozenset({(namespace, name)})
        case _:
            return frozenset()


def changed_rows(op: Op, rows: Mapping[tuple[str, str], Schedule]) -> Iterator[Schedule]:
    """Yield the stored schedules that an edit changes, in order of name. Others need no catch-up first."""
    specs = {(spec.namespace, spec.name): spec for spec in op.schedules} if isinstance(op, Apply) else {}
    cutovers = op.cutovers if isinstance(op, Apply) else {}
    for name in sorted(edited_schedules(op) & rows.keys()):
        row = rows[name]
        is_noop = (
            op.enabled is row.enabled
            if isinstance(op, SetEnabled)
            else name in specs and not changed_keys(row.spec, specs[name], ordered=True)
        )
        if not is_noop or row.spec.qualified_name in cutovers:
            yield row


def changes_occurrences(op: Op, rows: Mapping[tuple[str, str], Schedule]) -> bool:
    """Return whether an operation creates or changes a schedule whose occurrences depend on the time of that edit."""
    created = [spec for spec in op.schedules if spec.full_name not in rows] if isinstance(op, Apply) else []
    changed = {row.spec.full_name: row.spec for row in changed_rows(op, rows)}
    redefined = [spec for spec in op.schedules if spec.full_name in changed] if isinstance(op, Apply) else []
    return any(not isinstance(spec.trigger, Manual | OnEvents) for spec in (*created, *changed.values(), *redefined))
