"""Adds to the status the required commands that succeeded, but whose background processes were killed."""

# ruff: noqa: S608 -- the statement is built from constants; values are always bound

import json
import sqlite3
from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from fencepost.models.common import MAX_LISTED
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import KilledProcessesForm
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import ALL_BY_NAME
from fencepost.runner.checkpoint.tables.schema import IS_REQUIRED_OR_DEFAULT, IS_SCHEDULE, KILLED_PROCESSES
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, NameScan, Sliced

_ITS_RUNS: Final = f"FROM runs INDEXED BY runs_of_schedule WHERE runs.schedule_id = schedules.schedule_id AND runs.run_id < {BEFORE_NOW}"
_LATEST_SUCCESS: Final = (
    f"SELECT runs.run_id {_ITS_RUNS} AND runs.state = 'Succeeded' ORDER BY runs.run_id DESC LIMIT 1"
)
# A run that is unfinished or skipped does not count, or a busy schedule would never be listed.
_LATER_RESULT: Final = (
    f"SELECT 1 {_ITS_RUNS} AND runs.state IN ('Failed', 'Quiesced', 'Cancelled') AND runs.run_id > attempts.run_id"
)
_KILLED: Final = f"""
    SELECT schedules.namespace, name, attempts.run_id, killed_processes
    FROM json_each(?) CROSS JOIN schedules ON schedule_id = value CROSS JOIN attempts ON attempts.run_id = ({_LATEST_SUCCESS})
    WHERE {IS_REQUIRED_OR_DEFAULT} AND {IS_SCHEDULE} AND deleted_ms IS NULL
        AND {KILLED_PROCESSES} AND NOT EXISTS ({_LATER_RESULT})
        AND attempts.n = (SELECT MAX(n) FROM attempts AS its WHERE its.run_id = attempts.run_id AND its.state = 'Succeeded')"""
_NEXT_ATTEMPTS: Final = (
    "SELECT run_id, n, schedule_id FROM attempts INDEXED BY attempts_that_killed CROSS JOIN runs USING (run_id)"
    f" WHERE {KILLED_PROCESSES} AND (attempts.run_id, n) > (?, ?) ORDER BY attempts.run_id, n LIMIT {SLICE_ROWS}"
)


def scan_killed_processes(namespaces: Collection[str] | None) -> Sliced[list[KilledProcessesForm]]:
    """Describe the first such schedules of these namespaces, and one more if there is one.

    Usually few attempts have killed processes, but one frequent schedule can retain any number of them.
    """
    return slices.fastest(_from_attempts(namespaces), _from_schedules(namespaces))


def with_killed_processes(form: StatusForm, found: list[KilledProcessesForm]) -> StatusForm:
    """Add the result of `scan_killed_processes` to a status."""
    if len(found) > MAX_LISTED:
        form = replace(form, truncated=sorted([*form.truncated, "killed_processes"]))
    return replace(form, killed_processes=found[:MAX_LISTED])


def _from_attempts(namespaces: Collection[str] | None) -> Sliced[list[KilledProcessesForm]]:
    found, seen, after = list[KilledProcessesForm](), set[str](), ("", 0)
    while True:
        db = yield
        rows = db.execute(_NEXT_ATTEMPTS, after).fetchall()
        ids = {schedule_id for _, _, schedule_id in rows} - seen
        seen |= ids
        found += (each for each in _among(db, ids) if namespaces is None or each.namespace in namespaces)
        found = _first_by_name(found)
        if len(rows) < SLICE_ROWS:
            return found
        after = rows[-1][:2]


def _from_schedules(namespaces: Collection[str] | None) -> Sliced[list[KilledProcessesForm]]:
    found, scan = list[KilledProcessesForm](), NameScan(ALL_BY_NAME, namespaces)
    while not scan.is_done and len(found) <= MAX_LISTED:
        db = yield
        found += _among(db, [schedule_id for (schedule_id,) in scan.select(db, "schedule_id")])
    return _first_by_name(found)


def _among(db: sqlite3.Connection, schedule_ids: Collection[str]) -> list[KilledProcessesForm]:
    return [
        KilledProcessesForm(namespace=namespace, schedule=name, run_id=run_id, count=count)
        for namespace, name, run_id, count in db.execute(_KILLED, (json.dumps([*schedule_ids]),))
    ]


def _first_by_name(found: list[KilledProcessesForm]) -> list[KilledProcessesForm]:
    return sorted(found, key=lambda each: (each.namespace, each.schedule))[: MAX_LISTED + 1]
