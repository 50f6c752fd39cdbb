"""Per-schedule values for metrics, read with index seeks only."""

# ruff: noqa: S608 -- every statement is put together from constants of this module; values are always bound

import json
import sqlite3
from collections.abc import Collection, Sequence
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import PROBLEM, page_condition
from fencepost.runner.checkpoint.tables.schema import IS_RULE, IS_SCHEDULE

EXPECTED_MS: Final = (
    "CASE WHEN enabled AND well_ms IS NOT NULL AND NOT IFNULL(json_extract(spec, '$.shadow'), 0)"
    " THEN well_ms + 1000 * json_extract(spec, '$.expect_s') END"
)
_RUN: Final = (
    "SELECT {} FROM runs WHERE schedule_id = schedules.schedule_id AND state = '{}'"
    f" AND run_id < {BEFORE_NOW} ORDER BY run_id {{}} LIMIT 1"
)
_DURATION: Final = (
    "SELECT MAX(0, ended_ms - COALESCE(started_ms, admitted_ms)) FROM attempts WHERE run_id = MAX("
    f"IFNULL(({_RUN.format('run_id', 'Succeeded', 'DESC')}), ''), IFNULL(({_RUN.format('run_id', 'Failed', 'DESC')}), ''))"
    " ORDER BY n DESC LIMIT 1"
)
_SELECT_HEALTH: Final = (
    f"SELECT schedule_id, namespace, name, {IS_RULE}, CASE WHEN enabled THEN {PROBLEM} END, {EXPECTED_MS},"
    f" ({_RUN.format('ended_ms', 'Succeeded', 'DESC')}),"
    f" IIF(held_ms IS NULL, ({_RUN.format('not_before_ms', 'Pending', 'ASC')}), NULL),"
    f" ({_DURATION}) FROM schedules"
)


class ScheduleHealth(Struct, frozen=True, gc=False):
    """A schedule's health.

    Attributes:
        is_rule: it is a notification rule.
        problem: what keeps it unhealthy; None if healthy or disabled.
        expected_ms: its `expect` deadline, if any.
        succeeded_ms: when its latest retained successful run finished.
        due_ms: the earliest start of its oldest Pending run; None while its runs are held.
        duration_ms: duration of the last attempt of its newest succeeded or failed run.
    """

    schedule_id: str
    namespace: str
    name: str
    is_rule: bool
    problem: str | None
    expected_ms: int | None
    succeeded_ms: int | None
    due_ms: int | None
    duration_ms: int | None


def by_name(
    db: sqlite3.Connection, namespaces: Collection[str] | None, after: tuple[str, str], limit: int
) -> list[ScheduleHealth]:
    """Return the health of up to `limit` live schedules after a (namespace, name), without rules or one-off jobs."""
    remaining, values = page_condition(namespaces, after)
    where = f"deleted_ms IS NULL AND {IS_SCHEDULE} AND {remaining}"
    return _select(db, where, (*values, limit), "INDEXED BY schedules_by_name")  # others include one-off jobs


def by_id(db: sqlite3.Connection, schedule_ids: Sequence[str]) -> list[ScheduleHealth]:
    """Return the health of the live schedules and rules with these IDs, ordered by name."""
    where = "schedule_id IN (SELECT value FROM json_each(?)) AND deleted_ms IS NULL"
    return _select(db, where, (json.dumps(schedule_ids), len(schedule_ids)))


def _select(db: sqlite3.Connection, where: str, values: tuple[object, ...], hint: str = "") -> list[ScheduleHealth]:
    """Return health rows matching trusted SQL, by name. The last value is the limit; `hint` is an INDEXED BY clause."""
    rows = db.execute(f"{_SELECT_HEALTH} {hint} WHERE {where} ORDER BY namespace, name LIMIT ?", values)
    return [ScheduleHealth(*row) for row in rows]
