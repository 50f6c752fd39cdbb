"""Finds out whether an occurrence that is skipped as a repeat would do other work than its period's earlier run.

The skip goes by a schedule's name alone, so that an edit of both the time and the amount cannot pay twice. A program
may also reuse one name for separate payments, and only a person can tell which it is.
"""

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec import json
from msgspec.structs import replace

from fencepost.models.facts import ValueChange
from fencepost.runner.checkpoint.apply.access import value_changes
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.advice.rerun.early_occurrences import earlier_time_ms
from fencepost.runner.management.advice.rerun.edit_history import changes_since, keys_of_work
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.target_fields import work_of
from fencepost.worker.protocol import Target
from fencepost.worker.protocol.kinds import TARGET_KINDS, kind_of

_PUBLIC_FIELDS: Final = ("task", "endpoint")
"""The fields of a target that every reader may see. Pages and viewers get no arguments, which can hold secrets."""


class OtherWork(NamedTuple):
    """How the work of a definition differs from that of an earlier run.

    Attributes:
        changes: with the values that the audit log would record. Empty if the earlier target is no longer known.
    """

    target: Target
    changes: Sequence[ValueChange]

    def describe(self, *, with_values: bool) -> str:
        """Return a clause with both targets."""
        new = _name_of(self.target)
        if not self.changes:
            return f"the target of that run is no longer known, and this one has {new}"
        shown = [each for each in self.changes if _is_public(each) or (with_values and not each.hidden)]
        omitted = keys_of_work(each.key for each in self.changes if each not in shown)
        old_values = _list_values((each.key, each.old) for each in shown)
        new_values = _list_values((each.key, each.new) for each in shown)
        if any(map(_is_public, shown)) or not all(each.key.startswith(_key_of(self.target)) for each in self.changes):
            text = f"that run had {old_values or 'another target'}, and this one has {new_values or new}"
        elif shown:
            text = f"that run had {new} with {old_values}, and this one has {new} with {new_values}"
        else:
            text = f"both have {new}"
        return f"{text}; they differ in {', '.join(omitted)}" if omitted else text


def find_other_work(
    db: sqlite3.Connection, row: Schedule, spec: ScheduleSpec, ran_ms: int, former_ids: Sequence[str]
) -> OtherWork | None:
    """Compare a definition's work with that of the occurrence at `ran_ms`; None if they are the same.

    Args:
        row: the stored schedule that `spec` continues, or already is.
        former_ids: removed schedules that may have had that occurrence.
    """
    target = default_target(spec)
    for schedule_id in (row.schedule_id, *former_ids):
        run = queries.run_or_skip_at(db, schedule_id, ran_ms)
        if isinstance(run, Run) and (old := queries.verified_target(db, schedule_id, run.digest)) is not None:
            return None if work_of(old) == work_of(target) else OtherWork(target, _compare(spec, old, target))
    # Retention has deleted the run, as it usually has before a monthly job is due again.
    recorded = changes_since(db, row, earlier_time_ms(db, row, ran_ms))
    if recorded is None or row.deleted_ms is not None:
        return OtherWork(target, ())
    changes = _net_changes([*recorded, *_compare(spec, default_target(row.spec), target)])
    return OtherWork(target, changes) if changes else None


def _compare(spec: ScheduleSpec, old: Target, new: Target) -> list[ValueChange]:
    if work_of(old) == work_of(new):
        return []
    before, after = replace(spec, target=old), replace(spec, target=new)
    return _net_changes(value_changes.of_schedule(before, after, has_new_target=True, hides_logins=True))


def _net_changes(changes: Iterable[ValueChange]) -> list[ValueChange]:
    """Return each key of the work with its first and its last value, unless a later edit has undone the change."""
    net: dict[str, ValueChange] = {}
    for each in changes:
        first = net.get(each.key, each)
        net[each.key] = ValueChange(each.key, first.old, each.new, first.hidden or each.hidden)
    return [each for each in net.values() if keys_of_work([each.key]) and (each.hidden or each.old != each.new)]


def _key_of(target: Target) -> str:
    return TARGET_KINDS[kind_of(target)].file_key


def _name_of(target: Target) -> str:
    for field in _PUBLIC_FIELDS:
        if (value := getattr(target, field, None)) is not None:
            return f"{_key_of(target)}.{field} = {json.encode(value).decode()}"
    return f"a {_key_of(target)}"


def _is_public(change: ValueChange) -> bool:
    table, _, field = change.key.partition(".")
    return table != "params" and field in _PUBLIC_FIELDS


def _list_values(values: Iterable[tuple[str, str | None]]) -> str:
    return ", ".join(f"no {key}" if value is None else f"{key} = {value}" for key, value in values)
