"""Finds the definitions that one source has applied, of which there may be 100,000."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import json
import sqlite3
from collections.abc import Collection
from typing import Final, NamedTuple

from fencepost.models.common import Source
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import MAY_BE_RESTRAINED
from fencepost.runner.checkpoint.tables.schema import (
    HAS_OWNER,
    IS_RULE,
    LIVE_DEFINITION,
    LIVE_SCHEDULE,
    RUNS_AFTER,
    SHARES_PAYLOAD,
)
from fencepost.runner.schedule_spec import FullName

_OF_SOURCE: Final = "namespace = :namespace AND set_name IS :set_name AND source IS :source"
_IN_GROUP: Final = f"{LIVE_DEFINITION} AND {_OF_SOURCE}"
_SCHEDULES: Final = f"FROM schedules INDEXED BY schedules_by_source WHERE {LIVE_SCHEDULE} AND {_OF_SOURCE}"
_DEPENDANTS: Final = (
    f"FROM schedules INDEXED BY schedules_after WHERE namespace = :namespace AND {RUNS_AFTER} IS NOT NULL"
    " AND deleted_ms IS NULL"
)
_LINKED: Final = (
    f"SELECT schedule_id {_DEPENDANTS} AND {_IN_GROUP}"
    f" UNION ALL SELECT schedule_id FROM (SELECT DISTINCT {RUNS_AFTER} AS upstream {_DEPENDANTS})"
    f" CROSS JOIN schedules ON name = upstream WHERE +{LIVE_DEFINITION} AND namespace = :namespace"
    " AND +set_name IS :set_name AND +source IS :source"
)
_WITH_DIGESTS: Final = (
    f"SELECT schedule_id FROM schedules INDEXED BY schedules_by_payload WHERE {SHARES_PAYLOAD}"
    f" AND digest IN (SELECT value FROM json_each(:digests)) AND {_IN_GROUP}"
)


class SourceGroup(NamedTuple):
    """The live definitions of a namespace that were last applied from one source, under one set name."""

    namespace: str
    set_name: str | None
    source: Source | None


def group_of(db: sqlite3.Connection, name: FullName) -> SourceGroup | None:
    """Return the group of a live schedule."""
    query = f"SELECT namespace, set_name, source FROM schedules WHERE namespace = ? AND name = ? AND +{LIVE_SCHEDULE}"
    row = db.execute(query, name).fetchone()
    return None if row is None else SourceGroup(*row)


def rule_ids(db: sqlite3.Connection, group: SourceGroup) -> list[str]:
    rules = f"SELECT schedule_id FROM schedules INDEXED BY schedules_listening WHERE {IS_RULE} AND {_IN_GROUP}"
    return _ids(db, rules, group)


def first_schedules(db: sqlite3.Connection, group: SourceGroup, limit: int, after: str = "") -> dict[str, str]:
    """Return the IDs, by name, of the first schedules after a name. A limit of -1 returns all."""
    query = f"SELECT name, schedule_id {_SCHEDULES} AND name > :after ORDER BY name LIMIT :limit"
    return dict(db.execute(query, group._asdict() | {"after": after, "limit": limit}))


def first_unpaused(db: sqlite3.Connection, group: SourceGroup, limit: int) -> dict[str, str]:
    """Like `first_schedules`, for those that are enabled or due to resume. It passes over the others."""
    query = f"SELECT name, schedule_id {_SCHEDULES} AND (enabled OR resume_ms IS NOT NULL) ORDER BY name LIMIT :limit"
    return dict(db.execute(query, group._asdict() | {"limit": limit}))


def applied_together(db: sqlite3.Connection, applied_with: str, limit: int) -> dict[FullName, str]:
    """Return the IDs, by name, of the first live schedules with this `applied_with`."""
    rows = f"schedules INDEXED BY schedules_by_apply WHERE {HAS_OWNER} AND applied_with = ?"
    query = f"SELECT namespace, name, schedule_id FROM {rows} ORDER BY namespace, name LIMIT ?"
    return {(namespace, name): each for namespace, name, each in db.execute(query, (applied_with, limit))}


def count_schedules(db: sqlite3.Connection, group: SourceGroup, limit: int) -> int:
    query = f"SELECT COUNT(*) FROM (SELECT 1 {_SCHEDULES} LIMIT :limit)"
    count: int = db.execute(query, group._asdict() | {"limit": limit}).fetchone()[0]
    return count


def first_restrained_ids(db: sqlite3.Connection, group: SourceGroup, limit: int) -> list[str]:
    """Return the first schedules, by name, that may be restrained. It passes over the others."""
    query = f"SELECT schedule_id {_SCHEDULES} AND ({MAY_BE_RESTRAINED}) ORDER BY name LIMIT :limit"
    return _ids(db, query, group, limit=limit)


def linked_ids(db: sqlite3.Connection, group: SourceGroup) -> list[str]:
    """Return the schedules that run after another, or that another runs after."""
    return _ids(db, _LINKED, group)


def ids_with_digests(db: sqlite3.Connection, group: SourceGroup, digests: Collection[str]) -> list[str]:
    return _ids(db, _WITH_DIGESTS, group, digests=json.dumps(sorted(digests)))


def _ids(db: sqlite3.Connection, query: str, group: SourceGroup, **values: object) -> list[str]:
    return [schedule_id for (schedule_id,) in db.execute(query, group._asdict() | values)]
