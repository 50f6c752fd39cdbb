"""Finds the stored schedule that a definition continues under another name.

A row remembers its former names, so that a rollback, whose definitions know nothing of the rename, finds it too.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.restraints import restraint_of
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, FullName, Owner, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests

RENAME_CONFLICT: Final = "rename_conflict"
FORMER_NAME: Final = "former_name"
OTHER_SET: Final = "other_set"
MAX_FORMER_NAMES: Final = 16
MAX_OWNERS_PER_NAME: Final = 4


def owner_of(op: Apply, index: int) -> Owner | None:
    """Return the owner of an apply's definition, or None if the caller named no source."""
    if not op.origin:
        return None
    return Owner("code" if index < op.origin.from_code else op.origin.source, op.origin.set_name)


def declared_former_names(op: Apply, spec: ScheduleSpec) -> tuple[str, ...]:
    """Return a definition's `renamed_from`."""
    return op.renamed_from.get(f"{spec.namespace}/{spec.name}", ()) if op.renamed_from else ()


def former_names_after(op: Apply, spec: ScheduleSpec, stored: Schedule | None, owner: Owner | None) -> str | None:
    """Return the column `former_names` after `owner` applies a definition.

    It has an `_entry` for each former name and each owner under that name, newest first. The owners who lost the
    current name are kept too, because they may apply it again after someone else's rename.
    """
    known = None if stored is None else stored.former_names
    ended = [] if stored is None else _ended_entries(stored, spec.name, owner)
    stated = [_entry(name, owner) for name in declared_former_names(op, spec)]
    if not (ended or stated):
        return known
    by_name = defaultdict[str, list[str]](list)
    for entry in dict.fromkeys((*ended, *(known or "").split(), *stated)):
        by_name[entry.partition(":")[0]].append(entry)
    current = by_name.pop(spec.name, [])
    groups = (current, *islice(by_name.values(), MAX_FORMER_NAMES))
    return " ".join(entry for group in groups for entry in group[:MAX_OWNERS_PER_NAME])


def _ended_entries(stored: Schedule, name: str, owner: Owner | None) -> list[str]:
    """Return the entries for what a row loses when `owner` applies it under `name`: its name or its owner.

    Whoever renames a row counts as an owner of the old name, since its previous release will have declared that.
    """
    if stored.spec.name != name:
        return [_entry(stored.spec.name, each) for each in (owner, stored.owner or owner)]
    is_taken_over = stored.deleted_ms is None and stored.owner not in {None, owner}
    return [_entry(name, stored.owner)] if is_taken_over and stored.source != "client" else []


def _entry(name: str, owner: Owner | None) -> str:
    """Return `NAME[:SOURCE[:SET]]`. A rollback applies a name as its former owner, whoever has edited the row since."""
    return ":".join(filter(None, (name, *(owner or ()))))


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
        if (names := _names_to_look_up(op, spec, named.get(spec.full_name)))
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
            return conflict(spec, live[-1].spec.name)
        if live and _is_unrelated(spec, owner_of(op, index), live[0]):
            return conflict(spec, live[0].spec.name, OTHER_SET)
        remembered = [each for name in full_names for each in former.get(name, ())]
        stated += [each for each in remembered if _is_rollback(spec, owner_of(op, index), each, declared)]
        usable = [each for each in stated if each.deleted_ms is None] or _usable_tombstones(db, stated, row)
        if usable and not is_live:
            if usable[0].schedule_id in taken:
                return conflict(spec, taken[usable[0].schedule_id])
            renamed[spec.full_name], taken[usable[0].schedule_id] = usable[0], spec.name
        elif not (is_live or op.origin) and (refusal := _find_unclear_rollback(db, spec, remembered, declared)):
            return refusal
    return renamed


def _is_unrelated(spec: ScheduleSpec, owner: Owner | None, row: Schedule) -> bool:
    """Return whether a row has both another named set and another target, as when two services chose one name."""
    if owner is None or owner.set_name is None or row.set_name in {None, owner.set_name}:
        return False
    return row.digest not in equivalent_digests(default_target(spec))


def _find_unclear_rollback(
    db: sqlite3.Connection, spec: ScheduleSpec, remembered: Iterable[Schedule], declared: Container[FullName]
) -> OpResult | None:
    """Refuse a restrained schedule's former name to a caller that names no owner, such as a rolled-back package."""
    for row in remembered:
        if row.spec.full_name not in declared and (restraint := restraint_of(db, row)):
            return conflict(spec, row.spec.name, FORMER_NAME, restraint=restraint)
    return None


def _usable_tombstones(db: sqlite3.Connection, stated: list[Schedule], namesake: Schedule | None) -> list[Schedule]:
    """Return the tombstones in `stated` that take precedence over `namesake`, the tombstone with the new name.

    They must have been defined later than `namesake`, and `restraint_of` must find no restraint on `namesake`.
    """
    if namesake is None:
        return stated
    later = [each for each in stated if each.definition_revision > namesake.definition_revision]
    return later if later and not restraint_of(db, namesake) else []


def _names_to_look_up(op: Apply, spec: ScheduleSpec, row: Schedule | None) -> Sequence[str]:
    """Return the names under which another row may hold this schedule. A completed rename is never made again."""
    if spec.is_rule:
        return ()
    pending = [name for name in declared_former_names(op, spec) if row is None or name not in row.earlier_names]
    return pending if row is not None and row.deleted_ms is None else [*pending, spec.name]


def _is_rollback(spec: ScheduleSpec, owner: Owner | None, row: Schedule, declared: Container[FullName]) -> bool:
    """Return whether a definition under a row's former name is that schedule, and not another that reuses the name."""
    if row.spec.full_name in declared or row.spec.is_rule or (owner is not None and owner.source == "client"):
        return False
    is_owner = owner is not None and (
        owner == row.owner or _entry(spec.name, owner) in (row.former_names or "").split()
    )
    return is_owner or row.digest in equivalent_digests(default_target(spec))


def conflict(spec: ScheduleSpec, other: str, reason: str = RENAME_CONFLICT, **facts: str) -> OpResult:
    """Return the refusal of `spec` because of another schedule of its namespace; by default, of merging the two."""
    detail = {"schedule": f"{spec.namespace}/{spec.name}", "conflicts_with": f"{spec.namespace}/{other}"}
    return OpResult("refused", reason, detail=detail | facts)


def with_current_upstreams(
    db: sqlite3.Connection, specs: Sequence[ScheduleSpec], new_names: Mapping[FullName, str]
) -> list[ScheduleSpec]:
    """Return the definitions, with each `after` that names a renamed schedule changed to its name after this apply.

    Args:
        new_names: the renames of this apply, by old name.
    """
    upstreams = {(spec.namespace, spec.trigger.schedule) for spec in specs if type(spec.trigger) is After}
    if not (upstreams := upstreams.difference(spec.full_name for spec in specs)):
        return list(specs)
    missing = upstreams.difference(name for name, _ in _live(schedule_lists.by_name(db, upstreams).items()))
    moved = {
        name: new_names.get(row.spec.full_name, row.spec.name)
        for name, rows in schedule_lists.by_former_name(db, missing).items()
        for _, row in _live((name, each) for each in reversed(rows))
    }
    moved |= new_names
    return [follow_upstream(spec, moved) for spec in specs]


def _live(rows: Iterable[tuple[FullName, Schedule]]) -> Iterable[tuple[FullName, Schedule]]:
    return ((name, row) for name, row in rows if row.deleted_ms is None)


def follow_upstream(spec: ScheduleSpec, new_names: Mapping[FullName, str]) -> ScheduleSpec:
    """Return a definition with the new name of the schedule that it runs after."""
    if type(spec.trigger) is After and (name := new_names.get((spec.namespace, spec.trigger.schedule))):
        return replace(spec, trigger=After(name))
    return spec


def other_dependants(
    db: sqlite3.Connection, new_names: Mapping[FullName, str], handled: Container[str]
) -> list[Schedule]:
    """Return the schedules that run after a renamed one, except those whose IDs are `handled`."""
    ids = [
        schedule_id
        for namespace in sorted({namespace for namespace, _ in new_names})
        for upstream, dependants in queries.dependants(db, namespace).items()
        if (namespace, upstream) in new_names
        for schedule_id in dependants.values()
        if schedule_id not in handled
    ]
    return schedule_lists.by_id(db, ids)
