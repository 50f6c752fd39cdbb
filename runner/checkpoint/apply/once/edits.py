"""Follows an apply that adds, changes or removes `once`. It runs after the definitions are stored."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from fencepost.runner.checkpoint.apply.once import adoption
from fencepost.runner.checkpoint.apply.once.adopted_successes import Source
from fencepost.runner.checkpoint.apply.once.local_days import is_pin_of
from fencepost.runner.checkpoint.apply.once.replaced import replaced_after_edit
from fencepost.runner.checkpoint.apply.schedules.write_schedules import Edit
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.once import History
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.batch_writes import execute_for_rows
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import After

_FROM_ROWS: Final = " FROM (VALUES {rows}) WHERE schedule_id = column1"
_SET_OFFSETS: Final = f"UPDATE schedules SET (zone_offsets, revision) = (column2, column3){_FROM_ROWS}"  # noqa: S608 - constants only
_SET_HISTORY: Final = f"UPDATE schedules SET (once_history, revision) = (column2, column3){_FROM_ROWS}"  # noqa: S608 - constants only


def find_sources(commit: Commit, op: Apply, edits: Sequence[Edit]) -> dict[str, list[str]]:
    """Return, by schedule ID, the schedules whose history each must adopt. Call this before any name changes."""
    found = {}
    for edit in edits:
        once, stored = edit.spec.once, edit.stored
        if not once or edit.outcome == "unchanged":
            continue
        has_new_id = stored is None or not stored.spec.once or stored.spec.once.id != once.id
        if not has_new_id and edit.renamed_from is None:
            continue  # the records of its `id` serve any `per`
        # A rename continues only one row. Deleted schedules may have its other former names, or its new name.
        names = (edit.spec.name, *(op.renamed_from or {}).get(edit.spec.qualified_name, ()))
        other_names = [name for name in names if stored is None or name != stored.spec.name]
        rows = [queries.schedule_named(commit.tables, edit.spec.namespace, name) for name in other_names]
        sources = [row.schedule_id for row in rows if row is not None and row.deleted_ms is not None]
        own_id = _schedule_id(edit)
        sources = [each for each in sources if each != own_id]
        found[own_id] = [own_id, *sources] if has_new_id and stored is not None else sources
    return found


def follow_edits(commit: Commit, op: Apply, edits: Sequence[Edit], sources: Mapping[str, list[str]]) -> None:
    """Store what the schedules need under their new `once`, given the result of `find_sources`."""
    concerned = [edit for edit in edits if edit.outcome != "unchanged" and _has_or_had_once(edit)]
    if not concerned:
        return
    _store_column(commit, _SET_OFFSETS, _missing_pins(commit, op.zone_offsets or {}, concerned))
    more_frequent = set(() if not op.review else op.review.more_frequent or ())
    histories = {_schedule_id(edit): _new_history(commit, edit, more_frequent) for edit in concerned}
    _store_column(commit, _SET_HISTORY, {each: text for each, text in histories.items() if text is not None})
    adopted = [
        (source_id, edit.spec.once)
        for edit in concerned
        if edit.spec.once
        for source_id in sources.get(_schedule_id(edit), ())
    ]
    schedules = commit.cache.load_schedules([source_id for source_id, _ in adopted])
    adoption.adopt(commit, [Source(schedule, once) for schedule, (_, once) in zip(schedules, adopted, strict=True)])


def _schedule_id(edit: Edit) -> str:
    return edit.spec.schedule_id if edit.stored is None else edit.stored.schedule_id


def _has_or_had_once(edit: Edit) -> bool:
    return bool(edit.spec.once or (edit.stored is not None and edit.stored.once_history))


def _store_column(commit: Commit, statement: str, values: Mapping[str, str]) -> None:
    """Set a column of schedules, given by ID. `write_schedules` explains why this needs batches."""
    if not values:
        return
    execute_for_rows(commit.db, statement, [(each, value, commit.revision) for each, value in values.items()])
    for schedule_id in values:
        commit.mark_changed(f"schedule:{schedule_id}")


def _missing_pins(commit: Commit, offsets: Mapping[str, str], edits: Sequence[Edit]) -> dict[str, str]:
    """Return, by schedule ID, the UTC offsets that these edits need. The owner would wait until each is due."""
    pins = {}
    for edit in edits if offsets else ():
        schedule_id, zone = _schedule_id(edit), edit.spec.timezone
        stored_offsets = None if edit.stored is None else edit.stored.zone_offsets
        if isinstance(edit.spec.trigger, After):
            (dependant,) = commit.cache.load_schedules([schedule_id])
            root = coverage.root_of(commit.tables, dependant)
            schedule_id, zone, stored_offsets = root.schedule_id, root.spec.timezone, root.zone_offsets
        if zone in offsets and not is_pin_of(zone, stored_offsets):
            pins[schedule_id] = offsets[zone]
    return pins


def _new_history(commit: Commit, edit: Edit, more_frequent: Collection[str]) -> str | None:
    """Return the encoded history of an edited schedule; None if it stays as it is."""
    stored = edit.stored
    if stored is None:
        return rules.encode(History(commit.now_ms))
    earlier = rules.history_of(stored)
    since_ms = commit.now_ms if earlier is None or stored.spec.once != edit.spec.once else earlier.since_ms
    # One manual run does not stand for the several occurrences that its period has now.
    replaced = [] if edit.spec.qualified_name in more_frequent else replaced_after_edit(commit, stored, edit.spec)
    history = History(since_ms, next(iter(replaced), None), tuple(replaced[1:]))
    return None if history == earlier else rules.encode(history)
