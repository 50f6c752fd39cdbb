"""Finds the stored schedule that a definition continues under another name.

A row remembers its former names, so that a rollback, whose definitions know nothing of the rename, finds it too.
"""

import sqlite3
from collections.abc import Container, Iterable, Mapping

from fencepost.runner.checkpoint.apply.deployment.former_names import name_entry, names_to_look_up, source_of
from fencepost.runner.checkpoint.apply.deployment.plan import FORMER_NAME, OTHER_SET, name_refusal
from fencepost.runner.checkpoint.apply.legacy.version5_moved_work import restraint_of
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import AppliedBy, FullName, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests


def find_renamed(
    db: sqlite3.Connection, op: Apply, named: Mapping[FullName, Schedule]
) -> dict[FullName, Schedule] | OpResult:
    """Return the row that each renamed definition takes over, by its new name, or refuse an ambiguous rename.

    Args:
        named: the rows that have the names of the definitions now.
    """
    declared = {spec.full_name for spec in op.schedules}
    unsettled = [
        (index, spec, names)
        for index, spec in enumerate(op.schedules)
        if (names := names_to_look_up(op, spec, named.get(spec.full_name)))
    ]
    wanted = {(spec.namespace, name) for _, spec, names in unsettled for name in names}
    current, former = schedule_lists.by_name(db, wanted - declared), schedule_lists.by_former_name(db, wanted)
    current |= {name: row for name, row in named.items() if row.deleted_ms is None}
    renamed, taken = dict[FullName, Schedule](), dict[str, str]()
    for index, spec, names in unsettled:
        row, full_names = named.get(spec.full_name), [(spec.namespace, name) for name in names]
        stated = [each for name in full_names if (each := current.get(name)) and not each.spec.is_rule]
        live = [each for each in stated if each.deleted_ms is None]
        is_live = row is not None and row.deleted_ms is None
        if live and (is_live or len(live) > 1 or live[0].spec.full_name in declared):
            return name_refusal(spec, live[-1].spec.name)
        if live and _is_unrelated(spec, source_of(op, index), live[0]):
            return name_refusal(spec, live[0].spec.name, OTHER_SET)
        remembered = [each for name in full_names for each in former.get(name, ())]
        stated += [each for each in remembered if _is_rollback(spec, source_of(op, index), each, declared)]
        usable = [each for each in stated if each.deleted_ms is None] or _usable_tombstones(db, stated, row)
        if usable and not is_live:
            if usable[0].schedule_id in taken:
                return name_refusal(spec, taken[usable[0].schedule_id])
            renamed[spec.full_name], taken[usable[0].schedule_id] = usable[0], spec.name
        elif not (is_live or op.origin) and (refusal := _find_unclear_rollback(db, spec, remembered, declared)):
            return refusal
    return renamed


def _is_unrelated(spec: ScheduleSpec, source: AppliedBy | None, row: Schedule) -> bool:
    """Return whether a row has both another named set and another target, as when two services chose one name."""
    if source is None or source.set_name is None or row.set_name in {None, source.set_name}:
        return False
    return row.digest not in equivalent_digests(default_target(spec))


def _find_unclear_rollback(
    db: sqlite3.Connection, spec: ScheduleSpec, remembered: Iterable[Schedule], declared: Container[FullName]
) -> OpResult | None:
    """Refuse a restrained schedule's former name to a caller that names no source, such as a rolled-back package."""
    for row in remembered:
        if row.spec.full_name not in declared and (restraint := restraint_of(db, row)):
            return name_refusal(spec, row.spec.name, FORMER_NAME, restraint=restraint)
    return None


def _usable_tombstones(db: sqlite3.Connection, stated: list[Schedule], namesake: Schedule | None) -> list[Schedule]:
    """Return the tombstones in `stated` that take precedence over `namesake`, the tombstone with the new name.

    They must have been defined later than `namesake`, and `restraint_of` must find no restraint on `namesake`.
    """
    if namesake is None:
        return stated
    later = [each for each in stated if each.definition_revision > namesake.definition_revision]
    return later if later and not restraint_of(db, namesake) else []


def _is_rollback(spec: ScheduleSpec, source: AppliedBy | None, row: Schedule, declared: Container[FullName]) -> bool:
    """Return whether a definition under a row's former name is that schedule, and not another that reuses the name."""
    if row.spec.full_name in declared or row.spec.is_rule or (source is not None and source.kind == "client"):
        return False
    is_source = source is not None and (
        source == row.applied_by or name_entry(spec.name, source) in (row.former_names or "").split()
    )
    return is_source or row.digest in equivalent_digests(default_target(spec))
