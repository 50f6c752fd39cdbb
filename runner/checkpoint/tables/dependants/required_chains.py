"""Queries of required schedules, and of those that they run after. Other work costs them nothing."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import heapq
import json
import sqlite3
from collections.abc import Collection, Iterator, Sequence
from itertools import groupby
from typing import Final

from fencepost.runner.checkpoint.states.lateness import DEFAULT_WITHIN_MS
from fencepost.runner.checkpoint.tables.schema import (
    IS_REQUIRED,
    IS_REQUIRED_OR_DEFAULT,
    IS_SCHEDULE,
    LISTENS_OF_JOB,
    NOT_RULE,
    REQUIRED_WITHIN_S,
    RUNS_AFTER,
)


def chains_through(*, required: str = IS_REQUIRED_OR_DEFAULT) -> str:
    """Return SQL that defines `chains` for the schedules in the JSON array `:ids`.

    It has a row for each of these links and each required schedule that is the link, or runs after it. It reads only the
    links and the schedules below them.

    Args:
        required: the SQL for a required schedule.
    """
    # Without the `+`, SQLite would not seek on the upstream's name.
    return f"""
    WITH RECURSIVE below (link_id, id, in_namespace, upstream) AS (
        SELECT schedule_id, schedule_id, namespace, name FROM json_each(:ids) CROSS JOIN schedules ON schedule_id = value
        UNION SELECT link_id, schedule_id, namespace, name FROM below CROSS JOIN schedules INDEXED BY schedules_after
        ON namespace = in_namespace AND {RUNS_AFTER} IS NOT NULL AND {RUNS_AFTER} = +upstream
    ), chains AS (
        SELECT link_id, id AS required_id, namespace, name, spec, deleted_ms,
            IFNULL({REQUIRED_WITHIN_S} * 1000, {DEFAULT_WITHIN_MS}) AS within_ms
        FROM below CROSS JOIN schedules ON schedule_id = id WHERE {required} AND {IS_SCHEDULE}
    )"""


_REQUIRED: Final = f"FROM schedules INDEXED BY schedules_required WHERE {IS_REQUIRED}"
_STOPPED: Final = (
    "SELECT link_id, namespace || '/' || name FROM chains"
    " WHERE deleted_ms IS NULL AND json_extract(spec, '$.shadow') IS NOT 1 ORDER BY link_id != required_id, 2"
)
_SHORTEST_LIMIT: Final = (
    f"SELECT {REQUIRED_WITHIN_S} FROM schedules INDEXED BY schedules_by_limit"
    f" WHERE {IS_SCHEDULE} AND {REQUIRED_WITHIN_S} > 0 ORDER BY 1 LIMIT 1"
)
_IN_NAMESPACE: Final = f"SELECT 1 {_REQUIRED} AND {NOT_RULE} AND namespace = ? AND deleted_ms IS NULL LIMIT 1"
_NEXT_NAMESPACE: Final = (
    f"SELECT namespace {_REQUIRED} AND listens = ? AND namespace > ? AND deleted_ms IS NULL ORDER BY namespace LIMIT 1"
)


def stopped_by(db: sqlite3.Connection, schedule_ids: Sequence[str], *, required: str) -> dict[str, list[str]]:
    """Return the names of the required schedules that a pause of each of these schedules stops, by its ID."""
    query = f"{chains_through(required=required)} {_STOPPED}"
    stopped: dict[str, list[str]] = {}
    for schedule_id, name in db.execute(query, {"ids": json.dumps(schedule_ids)}):
        stopped.setdefault(schedule_id, []).append(name)
    return stopped


def stopped_work(db: sqlite3.Connection) -> dict[str, list[str]]:
    """Return `stopped_by` for all schedules that are not enabled. It reads every schedule, so only a restore uses it."""
    rows = db.execute(f"SELECT schedule_id FROM schedules WHERE enabled = 0 AND {IS_SCHEDULE}")
    return stopped_by(db, [schedule_id for (schedule_id,) in rows], required=IS_REQUIRED_OR_DEFAULT)


def shortest_limit_ms(db: sqlite3.Connection) -> int:
    """Return a lower bound of the time for which any required schedule may stay unfinished."""
    row = db.execute(_SHORTEST_LIMIT).fetchone()
    return DEFAULT_WITHIN_MS if row is None else min(DEFAULT_WITHIN_MS, int(row[0]) * 1_000)


def namespaces(db: sqlite3.Connection, among: Collection[str] | None) -> Iterator[str]:
    """Yield the namespaces that have a schedule, or retain a job, that declares `required`, in order."""
    if among is not None:
        return (each for each in sorted(among) if db.execute(_IN_NAMESPACE, (each,)).fetchone())
    merged = heapq.merge(_namespaces_of_kind(db, 0), _namespaces_of_kind(db, LISTENS_OF_JOB))
    return (namespace for namespace, _ in groupby(merged))


def _namespaces_of_kind(db: sqlite3.Connection, listens: int) -> Iterator[str]:
    namespace = ""
    while (row := db.execute(_NEXT_NAMESPACE, (listens, namespace)).fetchone()) is not None:
        (namespace,) = row
        yield namespace
