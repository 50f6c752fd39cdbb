"""Completes an edit of schedules with `shift`, which needs their calendars at the very time of the edit."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, EndPause, Replanned, SetEnabled
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.owner.edits import edited_schedules
from fencepost.runner.planning.shift.replanning import replan, replan_removal, replan_resumption
from fencepost.runner.schedule_spec import FullName, changed_keys


def concerns_shift(op: Op, rows: Mapping[FullName, Schedule]) -> bool:
    """Return whether an operation edits a schedule that has `shift`, or gives it to one."""
    if isinstance(op, Apply) and any(spec.shift for spec in op.schedules):
        return True
    return any(rows[name].is_shifted for name in edited_schedules(op) if name in rows)


def with_replanning(op: Op, rows: Mapping[FullName, Schedule], head: Head, now_ms: int) -> Op:
    """Return an edit that `concerns_shift`, with its field `replanned`."""
    if isinstance(op, Apply):
        replanned = tuple(_replan_apply(op, rows, head, now_ms))
        return replace(op, replanned=replanned or UNSET)
    if isinstance(op, Delete):
        return replace(op, replanned=replan_removal(rows[op.namespace, op.name], head, now_ms))
    if isinstance(op, SetEnabled) and op.enabled and not op.catch_up:
        return replace(op, replanned=replan_resumption(rows[op.namespace, op.name], head, now_ms))
    return op


def with_removals(op: Op, names: Mapping[str, Sequence[str]]) -> Op:
    """Return an apply for which the owner also replans these schedules, by ID, which its next step prunes."""
    if not names or not isinstance(op, Apply):
        return op
    affected = {*(op.affected or ()), *((namespace, name) for namespace, name in names.values())}
    return replace(op, affected=tuple(sorted(affected)), successors={**(op.successors or {}), **dict.fromkeys(names)})


def end_of_pause(row: Schedule, head: Head) -> EndPause:
    """Return the operation that ends an expired pause. An occurrence that is due at its very end runs."""
    if not row.is_shifted or row.resume_ms is None:
        return EndPause(row.schedule_id)
    return EndPause(row.schedule_id, replan_resumption(row, head, row.resume_ms - 1))


def _replan_apply(op: Apply, rows: Mapping[FullName, Schedule], head: Head, now_ms: int) -> Iterator[Replanned]:
    successors = op.successors or {}
    renamed: dict[FullName, Schedule] = {}
    for row in rows.values():
        if (name := successors.get(row.schedule_id)) is not None:
            renamed[row.spec.namespace, name] = row
        elif row.schedule_id in successors:
            yield replan_removal(row, head, now_ms)
    for spec in op.schedules:
        stored = renamed.get(spec.full_name) or rows.get(spec.full_name)
        if stored is not None and stored.schedule_id in successors and spec.full_name not in renamed:
            stored = None  # the schedule of this name takes another
        if not spec.shift and (stored is None or not stored.is_shifted):
            continue
        cutover = op.cutovers.get(spec.qualified_name)
        if stored is None or stored.deleted_ms is not None or cutover or changed_keys(stored.spec, spec, ordered=True):
            yield replan(stored, spec, head, now_ms, cutover)
