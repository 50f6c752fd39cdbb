"""Finds the edits and removals of a schedule that matter to advice on its past work.

An edit of what a job executes or receives may be a repair, or the next period's data. Only a person knows which.
"""

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import json

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.access.value_changes import ELLIPSIS
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.tables.access.events import RETENTION_MS
from fencepost.runner.checkpoint.tables.schema import FACT_NAME
from fencepost.runner.management.advice.rerun.verdict import Edits
from fencepost.runner.target_fields import FIELD_ROLES, Role, work_fields
from fencepost.worker.protocol import Target
from fencepost.worker.protocol.kinds import TARGET_KINDS, kind_of

MAX_EDITS: Final = 20
"""How many edits are read. A search that stops there counts as doubt."""

_ROLES: Final = {kind.file_key: FIELD_ROLES[name] for name, kind in TARGET_KINDS.items()}
_PARTS_OF_ARGS: Final = frozenset({"unset", "defaults", "base64_args"})

_APPLIES: Final = (
    f"FROM events INDEXED BY events_of_applies WHERE op = 'apply' AND {FACT_NAME} = :name AND at_ms >= :since"
    " AND json_extract(fact, '$.code') = 'schedule'"
)
_EDITS: Final = f"SELECT revision, fact {_APPLIES} AND to_state != 'created' LIMIT {MAX_EDITS}"
_REVIVAL: Final = f"SELECT 1 {_APPLIES} AND at_ms < :before AND revision > :revision LIMIT 1"
_DELETION: Final = (
    "SELECT at_ms, revision FROM events INDEXED BY events_of_deletions WHERE op = 'delete' AND why = ? AND at_ms < ?"
    " ORDER BY at_ms DESC, revision DESC LIMIT 1"
)


def edited_keys(old: Target, new: Target) -> list[str]:
    """Return the schedule file keys, other than limits, in which two targets differ."""
    old_key, new_key = (TARGET_KINDS[kind_of(each)].file_key for each in (old, new))
    if old_key != new_key:
        return [old_key, new_key]
    before, after = _encode_fields(old), _encode_fields(new)
    return keys_of_work(f"{new_key}.{name}" for name in before | after if before.get(name) != after.get(name))


def edits_since(db: sqlite3.Connection, schedule: Schedule, since_ms: int, now_ms: int) -> Edits:
    """Return what the audit log has on edits of a schedule's work. An occurrence without a run stores no target."""
    since_ms = max(since_ms, coverage_of(schedule).created_ms)
    facts = _read_edits(db, schedule, since_ms)
    keys = [change.key for fact in facts for change in fact.changes or ()]
    is_expired = since_ms < now_ms - RETENTION_MS
    return Edits(keys_of_work(keys), is_incomplete=is_expired or not _are_complete(facts))


def _read_edits(db: sqlite3.Connection, schedule: Schedule, since_ms: int) -> list[Fact]:
    rows = [row for name in _names(schedule) for row in db.execute(_EDITS, {"name": name, "since": since_ms})]
    return [json.decode(text, type=Fact) for _, text in sorted(rows)]


def _are_complete(facts: Sequence[Fact]) -> bool:
    # A revival records no changes, because a deleted schedule has no target. Nor did early cluster versions.
    if len(facts) >= MAX_EDITS or any(fact.changes is None for fact in facts):
        return False
    return all(change.key != ELLIPSIS for fact in facts for change in fact.changes or ())


def removal_ms(db: sqlite3.Connection, schedule: Schedule, first_ms: int, last_ms: int) -> int | None:
    """Return when a revived schedule was deleted or pruned, if it was absent at any time of an inclusive span."""
    if (schedule.defined_ms or 0) < first_ms:
        return None  # a revival sets that time, which outlives its audit event
    names = _names(schedule)
    deletions: list[tuple[int, int]] = [row for name in names for row in db.execute(_DELETION, (name, last_ms))]
    if not deletions:
        return None
    deleted_ms, revision = max(deletions)
    bounds = {"since": deleted_ms, "before": first_ms, "revision": revision}
    was_back = any(db.execute(_REVIVAL, {"name": name, **bounds}).fetchone() for name in names)
    return None if was_back else deleted_ms


def _encode_fields(target: Target) -> dict[str, bytes]:
    """Return each field of the work as JSON, in which `1`, `1.0` and `true` differ."""
    return {name: json.encode(value, order="sorted") for name, value in work_fields(target).items()}


def keys_of_work(dotted_keys: Iterable[str]) -> list[str]:
    """Keep the keys that define the work. The names of variables and arguments are cut off: viewers read advice."""
    found = set()
    for key in dotted_keys:
        table, _, rest = key.partition(".")
        field = rest.partition(".")[0]
        if table == "params":
            found.add(table)
        elif table in _ROLES and _ROLES[table].get(field) is not Role.LIMIT:
            found.add(f"{table}.{'args' if field in _PARTS_OF_ARGS else field}")
    return sorted(found)


def _names(schedule: Schedule) -> list[str]:
    return [f"{schedule.spec.namespace}/{name}" for name in (schedule.spec.name, *schedule.earlier_names)]
