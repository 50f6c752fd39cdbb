"""What a schedule remembers about its former names, so that a rollback, which knows of no rename, can find it."""

from collections import defaultdict
from collections.abc import Sequence
from itertools import islice
from typing import Final

import msgspec

from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.schedule_spec import AppliedBy, ScheduleSpec

MAX_FORMER_NAMES: Final = 16
MAX_SOURCES_PER_NAME: Final = 4


def source_of(op: Apply, index: int) -> AppliedBy | None:
    """Return the source of an apply's definition, or None if the caller named no source."""
    if not op.origin:
        return None
    if op.origin.ownership:
        return op.origin.ownership.sources[index]
    return AppliedBy("code" if index < op.origin.from_code else op.origin.source, op.origin.set_name)


def owner_after(op: Apply, stored: Schedule | None, source: AppliedBy | None) -> tuple[AppliedBy | None, str | None]:
    """Return the `applied_by` and `applied_with` of a row after `source` applies it. An edit by name keeps both."""
    live = stored if stored is not None and stored.deleted_ms is None else None
    if source is None:
        return (None, None) if live is None else (live.applied_by, live.applied_with)
    if not (op.origin and op.origin.ownership):
        return source, None
    if source.set_name is not None:
        return source, op.origin.ownership.applied_with
    # An apply without `sources` names no owner, but shows that a definition of nobody's now comes from a file or code.
    if live is None or (live.set_name is None and source.kind != "client"):
        return source, None
    return live.applied_by or source, live.applied_with


def declared_former_names(op: Apply, spec: ScheduleSpec) -> tuple[str, ...]:
    """Return a definition's `renamed_from`."""
    return op.renamed_from.get(f"{spec.namespace}/{spec.name}", ()) if op.renamed_from else ()


def former_names_after(op: Apply, spec: ScheduleSpec, stored: Schedule | None, source: AppliedBy | None) -> str | None:
    """Return the column `former_names` after `source` applies a definition.

    It has an `name_entry` for each former name and each source under that name, newest first. The sources that lost the
    current name are kept too, because they may apply it again after someone else's rename.
    """
    known = None if stored is None else stored.former_names
    ended = [] if stored is None else _ended_entries(stored, spec.name, source)
    stated = [name_entry(name, source) for name in declared_former_names(op, spec)]
    if not (ended or stated):
        return known
    by_name = defaultdict[str, list[str]](list)
    for entry in dict.fromkeys((*ended, *(known or "").split(), *stated)):
        by_name[entry.partition(":")[0]].append(entry)
    current = by_name.pop(spec.name, [])
    groups = (current, *islice(by_name.values(), MAX_FORMER_NAMES))
    return " ".join(entry for group in groups for entry in group[:MAX_SOURCES_PER_NAME])


def _ended_entries(stored: Schedule, name: str, source: AppliedBy | None) -> list[str]:
    """Return the entries for what a row loses when `source` applies it under `name`: its name or its source.

    Whoever renames a row counts as a source of the old name, since its previous release will have declared that.
    """
    if stored.spec.name != name:
        return [name_entry(stored.spec.name, each) for each in (source, stored.applied_by or source)]
    old = stored.applied_by and stored.applied_by.lineage
    is_taken_over = stored.deleted_ms is None and old not in {None, source and source.lineage}
    return [name_entry(name, stored.applied_by)] if is_taken_over and stored.source != "client" else []


def name_entry(name: str, source: AppliedBy | None) -> str:
    """Return `NAME[:SOURCE[:SET]]`. A rollback applies a name as its former source, whoever has edited the row since."""
    return ":".join(filter(None, (name, *(source.lineage if source else ()))))


def names_to_look_up(op: Apply, spec: ScheduleSpec, row: Schedule | None) -> Sequence[str]:
    """Return the names under which another row may hold this schedule. A completed rename is never made again."""
    if spec.is_rule:
        return ()
    pending = [name for name in declared_former_names(op, spec) if row is None or name not in row.earlier_names]
    return pending if row is not None and row.deleted_ms is None else [*pending, spec.name]


def rollback_targets(row: Schedule) -> dict[str, str | None]:
    """Return the names that a schedule left by an explicit rename, each with the digest of its last target there.

    The digest is None if `renamed_from` only states the name: the schedule never had it, or left it before version 6.
    """
    if row.former_targets is None:
        return {}
    return msgspec.json.decode(row.former_targets, type=dict[str, str | None])


def former_targets_after(op: Apply, spec: ScheduleSpec, stored: Schedule | None, *, is_inferred: bool) -> str | None:
    """Return the column `former_targets`, which holds `rollback_targets`, newest first, after a definition is applied."""
    targets: dict[str, str | None] = {}
    # After an inferred rename the row may do other work, which no earlier name is entitled to take back.
    if stored is not None and not is_inferred:
        targets[stored.spec.name] = stored.last_digest
        targets |= rollback_targets(stored)
    for name in declared_former_names(op, spec):
        targets.setdefault(name, None)
    targets.pop(spec.name, None)
    newest = dict(islice(targets.items(), MAX_FORMER_NAMES))
    return msgspec.json.encode(newest).decode() if newest else None
