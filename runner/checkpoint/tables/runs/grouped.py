"""Reads the runs that name a group."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import json
import sqlite3
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.tables.runs.set_aside import CHANGED_RUNS, NEXT_OF_CHANGED
from fencepost.runner.checkpoint.tables.schema_groups import HOLDS_GROUP_SLOT, IN_GROUP_ORDER, IN_GROUP_QUEUE

GroupKey = tuple[str, str, str]
"""Pool, namespace and name. It is a plain tuple, which the garbage collector stops tracking."""
BEFORE_ALL: Final[GroupKey] = ("", "", "")

WAITING: Final = f"runs INDEXED BY runs_by_group WHERE {IN_GROUP_QUEUE}"
"""SQL after `FROM`: the Pending runs of all groups."""
OF_GROUP: Final = "runs.pool = :pool AND runs.namespace = :namespace AND runs.group_name = :name"
KEEPS_A_SLOT: Final = """(released = 0 OR EXISTS (
    SELECT 1 FROM runs AS own CROSS JOIN pools ON pools.name = own.pool WHERE own.run_id = attempts.run_id
    AND own.group_name IS NOT NULL AND json_extract(throttle, '$.group_limit') IS NOT NULL))"""
"""SQL: an unfinished attempt occupies a slot. A release frees those of its schedule and pool, but not of its group."""
_HOLDERS: Final = f"runs INDEXED BY runs_holding_group WHERE {HOLDS_GROUP_SLOT} AND {OF_GROUP}"
# The last value makes SQLite seek past a group's whole backlog instead of scanning it.
_NEXT_GROUP: Final = f"""
    SELECT not_before_ms, pool, namespace, group_name FROM {WAITING}
    AND (pool, namespace, group_name, not_before_ms) > (?, ?, ?, {1 << 62})
    ORDER BY pool, namespace, group_name, not_before_ms LIMIT 1"""
_CHANGED: Final = f"""
    SELECT pool, namespace, name, EXISTS (
        SELECT 1 FROM {WAITING} AND runs.pool = found.pool AND runs.namespace = found.namespace AND group_name = found.name
    ) FROM (
        SELECT pool, namespace, group_name AS name FROM {CHANGED_RUNS} WHERE group_name IS NOT NULL
        UNION ALL SELECT runs.pool, runs.namespace, group_name FROM {NEXT_OF_CHANGED} WHERE group_name IS NOT NULL
    ) AS found"""


class Holder(NamedTuple):
    """A run that occupies a slot of its group."""

    run_id: str
    is_active: bool


def bound(group: GroupKey) -> dict[str, str]:
    """Return the values for `OF_GROUP`."""
    return {"pool": group[0], "namespace": group[1], "name": group[2]}


def has_waiting(db: sqlite3.Connection) -> bool:
    """Return whether any group has a Pending run."""
    return db.execute(f"SELECT 1 FROM {WAITING} AND pool > '' LIMIT 1").fetchone() is not None


def waiting_groups(db: sqlite3.Connection, after: GroupKey) -> Iterator[tuple[int, GroupKey]]:
    """Yield the later groups that have a Pending run, each with the earliest start of its oldest."""
    while (row := db.execute(_NEXT_GROUP, after).fetchone()) is not None:
        after = row[1:]
        yield row[0], after


def changed_groups(db: sqlite3.Connection, run_ids: Sequence[str], schedule_ids: Sequence[str]) -> dict[GroupKey, bool]:
    """Return the groups that changes of these rows may affect, in order, and whether each has a Pending run."""
    rows = db.execute(_CHANGED, {"runs": json.dumps(run_ids), "schedules": json.dumps(schedule_ids)})
    return {row[:3]: bool(row[3]) for row in rows}


def next_due_ms(db: sqlite3.Connection, group: GroupKey, after_ms: int) -> int | None:
    """Return the earliest start of a group's Pending runs that is after this time."""
    query = f"SELECT MIN(not_before_ms) FROM {WAITING} AND {OF_GROUP} AND not_before_ms > :after_ms"
    found: int | None = db.execute(query, {**bound(group), "after_ms": after_ms}).fetchone()[0]
    return found


def oldest_waiting(db: sqlite3.Connection, group: GroupKey, limit: int) -> list[str]:
    """Return the IDs of a group's first Pending runs."""
    query = f"SELECT run_id FROM {WAITING} AND {OF_GROUP} ORDER BY {IN_GROUP_ORDER} LIMIT :limit"
    return [run_id for (run_id,) in db.execute(query, {**bound(group), "limit": limit})]


def count_holders(db: sqlite3.Connection, group: GroupKey) -> int:
    found: int = db.execute(f"SELECT COUNT(*) FROM {_HOLDERS}", bound(group)).fetchone()[0]
    return found


def with_effective_release(db: sqlite3.Connection, attempt: Attempt) -> Attempt:
    """Return an attempt for display, which counts as released only if it keeps no slot of its group."""
    query = f"SELECT 1 FROM attempts WHERE run_id = ? AND n = ? AND {KEEPS_A_SLOT}"
    keeps_slot = attempt.released and db.execute(query, (attempt.run_id, attempt.n)).fetchone() is not None
    return replace(attempt, released=False) if keeps_slot else attempt


def first_holder(db: sqlite3.Connection, group: GroupKey) -> Holder | None:
    """Return a run that occupies a slot of the group: an Active one, if there is one."""
    row = db.execute(f"SELECT run_id, state = 'Active' FROM {_HOLDERS} ORDER BY state LIMIT 1", bound(group)).fetchone()
    return None if row is None else Holder(row[0], bool(row[1]))
