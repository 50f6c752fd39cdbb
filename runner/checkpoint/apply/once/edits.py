"""Follows an apply that adds, changes or removes `once`. It runs after the definitions are stored."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.once import adoption, holders
from fencepost.runner.checkpoint.apply.once.local_days import day_at, has_pin
from fencepost.runner.checkpoint.apply.write_schedules import Edit
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.states.once import History, Replaced
from fencepost.runner.checkpoint.tables import coverage, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import After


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
        rows = [queries.schedule_named(commit.tables, edit.spec.namespace, name) for name in names]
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
    schedule_ids = [_schedule_id(edit) for edit in concerned]
    _pin_zones(commit, op.zone_offsets or {}, commit.cache.load_schedules(schedule_ids))
    limit = adoption.limit_for(sum(map(len, sources.values())))
    for edit, schedule in zip(concerned, commit.cache.load_schedules(schedule_ids), strict=True):
        if edit.stored is None or edit.stored.spec.once != edit.spec.once:
            _start_history(commit, schedule, edit.stored)
        if once := schedule.spec.once:
            for source in commit.cache.load_schedules(sources.get(schedule.schedule_id, ())):
                adoption.adopt(commit, source, once, limit)


def _schedule_id(edit: Edit) -> str:
    return edit.spec.schedule_id if edit.stored is None else edit.stored.schedule_id


def _has_or_had_once(edit: Edit) -> bool:
    return bool(edit.spec.once or (edit.stored is not None and edit.stored.spec.once))


def _pin_zones(commit: Commit, offsets: Mapping[str, str], schedules: Iterable[Schedule]) -> None:
    """Store the UTC offsets that give these schedules their dates. The owner would wait until each is due."""
    for schedule in schedules if offsets else ():
        root = coverage.root_of(commit.tables, schedule) if isinstance(schedule.spec.trigger, After) else schedule
        if root.spec.timezone in offsets and not has_pin(root):
            zone_offsets = offsets[root.spec.timezone]
            commit.cache.update_schedule(root.schedule_id, zone_offsets=zone_offsets, revision=commit.revision)
            commit.mark_changed(f"schedule:{root.schedule_id}")


def _start_history(commit: Commit, schedule: Schedule, stored: Schedule | None) -> None:
    history = History(since_ms=commit.now_ms)
    if stored is not None:
        earlier = rules.history_of(stored)
        replaced = _replaced_occurrence(commit, schedule, stored) or (earlier and earlier.replaced)
        history = replace(history, replaced=replaced or None)
    commit.cache.update_schedule(schedule.schedule_id, once_history=rules.encode(history), revision=commit.revision)


def _replaced_occurrence(commit: Commit, schedule: Schedule, stored: Schedule) -> Replaced | None:
    """Return the current period, if a manual run has done the work of its occurrence under the former `once`."""
    once = stored.spec.once
    if not once or stored.deleted_ms is not None:
        return None
    day, is_guess = day_at(commit, schedule, commit.now_ms, is_manual=True)
    work = None if is_guess else holders.work_of_occurrence(stored.spec, day)
    holding = holders.holding_of(commit, stored.spec.namespace, once, day)
    if any(holder.matches(work) and not holder.is_scheduled for holder in holding.holders):
        return Replaced(once, day, coverage_of(stored).retimed_ms)
    return None
