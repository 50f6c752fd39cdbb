"""Queries of required schedules and the schedules that they run after. Other work costs them nothing."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Iterator
from typing import Final

from fencepost.runner.checkpoint.states.lateness import DEFAULT_WITHIN_MS
from fencepost.runner.checkpoint.tables.schema import IS_REQUIRED, IS_SCHEDULE, LISTENS_OF_JOB, RUNS_AFTER

_REQUIRED: Final = f"FROM schedules INDEXED BY schedules_required WHERE {IS_REQUIRED}"
_WITHIN_MS: Final = f"IFNULL(json_extract(spec, '$.required_within_s') * 1000, {DEFAULT_WITHIN_MS})"
CHAINS: Final = f"""
    WITH RECURSIVE chains (required_id, namespace, name, within_ms, link_id, upstream) AS (
        SELECT schedule_id, namespace, name, {_WITHIN_MS}, schedule_id, {RUNS_AFTER} {_REQUIRED} AND {IS_SCHEDULE}
        UNION SELECT required_id, chains.namespace, chains.name, within_ms, schedule_id, {RUNS_AFTER}
        FROM chains CROSS JOIN schedules ON schedules.namespace = chains.namespace AND schedules.name = upstream
    )"""
"""SQL: a row for each required schedule and each link of its chain, which includes the schedule itself."""
_STOPPED: Final = (
    f"{CHAINS} SELECT link_id, chains.namespace || '/' || chains.name FROM chains"
    " CROSS JOIN schedules AS link ON link.schedule_id = link_id"
    " CROSS JOIN schedules AS own ON own.schedule_id = required_id"
    " WHERE link.enabled = 0 AND own.deleted_ms IS NULL"
    " AND json_extract(own.spec, '$.shadow') IS NOT 1 ORDER BY link_id != required_id, 2"
)
_NEXT_NAMESPACE: Final = (
    f"SELECT namespace {_REQUIRED} AND listens = ? AND namespace > ? AND deleted_ms IS NULL ORDER BY namespace LIMIT 1"
)


def stopped_work(db: sqlite3.Connection) -> dict[str, list[str]]:
    """Return the names of the required schedules that each paused schedule stops, by its ID."""
    stopped: dict[str, list[str]] = {}
    for schedule_id, name in db.execute(_STOPPED):
        stopped.setdefault(schedule_id, []).append(name)
    return stopped


def namespaces(db: sqlite3.Connection) -> list[str]:
    """Return the namespaces that have a required schedule or retain a required job, in order."""
    return sorted({*_namespaces_of_kind(db, 0), *_namespaces_of_kind(db, LISTENS_OF_JOB)})


def _namespaces_of_kind(db: sqlite3.Connection, listens: int) -> Iterator[str]:
    namespace = ""
    while (row := db.execute(_NEXT_NAMESPACE, (listens, namespace)).fetchone()) is not None:
        (namespace,) = row
        yield namespace
