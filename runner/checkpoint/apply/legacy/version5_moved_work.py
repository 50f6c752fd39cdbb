"""Finds restrained work that a pruning apply would move to another schedule without a rename."""

import sqlite3
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from fencepost.runner.checkpoint.apply.schedules.restraints import has_progress, is_paused
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import FullName, ScheduleSpec

_POLICY_FIELDS: Final = ("timeout_ms", "retry_on")


class Move(NamedTuple):
    """Work that leaves a restrained schedule. `is_edit`: one of the two schedules exists both before and after."""

    old: Schedule
    new: ScheduleSpec
    restraint: str
    is_edit: bool


def restraint_of(db: sqlite3.Connection, row: Schedule) -> str | None:
    """Return what limits a schedule's runs and would not limit those of a copy, or None."""
    if is_paused(row):
        return "paused"
    if has_progress(row):
        return "max_runs"
    return "unfinished_run" if queries.has_open_run(db, row.schedule_id) else None


def find_move(
    db: sqlite3.Connection,
    specs: Iterable[ScheduleSpec],
    rows: Mapping[FullName, Schedule],
    removed: Sequence[Schedule],
) -> Move | None:
    """Return a move from a pruned schedule or to a new one, if any. `rows` has the row that each definition continues."""
    created, edited = list[ScheduleSpec](), list[tuple[Schedule, ScheduleSpec]]()
    for spec in specs:
        if (row := rows.get(spec.full_name)) is None or row.deleted_ms is not None:
            created.append(spec)
        elif row.spec.target != spec.target:
            edited.append((row, spec))
    if not (created or removed):
        return None
    edited = [(row, spec) for row, spec in edited if _call_of(row.spec) != _call_of(spec)]
    return (
        _find_pair(db, removed, created, is_edit=False)
        or _find_pair(db, removed, [spec for _, spec in edited], is_edit=True)
        or _find_pair(db, [row for row, _ in edited], created, is_edit=True)
    )


def _find_pair(
    db: sqlite3.Connection, leaving: Sequence[Schedule], arriving: Sequence[ScheduleSpec], *, is_edit: bool
) -> Move | None:
    if not (leaving and arriving):
        return None
    by_call = {_call_of(spec): spec for spec in arriving if not spec.is_rule}
    for row in leaving:
        spec = by_call.get(_call_of(row.spec))
        if spec is not None and not row.spec.is_rule and (restraint := restraint_of(db, row)):
            return Move(row, spec, restraint, is_edit)
    return None


def _call_of(spec: ScheduleSpec) -> Hashable:
    """Return what a schedule runs and where, without the limits that leave its effect the same."""
    fields = msgspec.to_builtins(default_target(spec))
    for name in _POLICY_FIELDS:
        fields.pop(name, None)
    return spec.namespace, spec.pool, msgspec.json.encode(fields, order="sorted")
