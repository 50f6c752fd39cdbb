"""Adds to the status the required commands that succeeded, but whose background processes were killed."""

# ruff: noqa: S608 -- the statement is built from constants; values are always bound

import json
import sqlite3
from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from fencepost.models.cluster import StatusForm
from fencepost.models.common import MAX_LISTED
from fencepost.models.conditions import KilledProcessesForm
from fencepost.runner.checkpoint.tables.schema import IS_REQUIRED, IS_SCHEDULE
from fencepost.runner.checkpoint.tables.time_jumps import BEFORE_NOW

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
    FROM schedules INDEXED BY schedules_required CROSS JOIN attempts ON attempts.run_id = ({_LATEST_SUCCESS})
    WHERE {IS_REQUIRED} AND {IS_SCHEDULE} AND deleted_ms IS NULL
        AND (:namespaces IS NULL OR schedules.namespace IN (SELECT value FROM json_each(:namespaces)))
        AND attempts.n = (SELECT MAX(n) FROM attempts AS its WHERE its.run_id = attempts.run_id AND its.state = 'Succeeded')
        AND killed_processes > 0 AND kind = 'command' AND NOT EXISTS ({_LATER_RESULT})
    ORDER BY schedules.namespace, name LIMIT {MAX_LISTED + 1}"""


def with_killed_processes(db: sqlite3.Connection, form: StatusForm, namespaces: Collection[str] | None) -> StatusForm:
    """Add the first such schedules of these namespaces, with a few seeks for each required schedule."""
    scope = None if namespaces is None else json.dumps(sorted(namespaces))
    found = [
        KilledProcessesForm(namespace=namespace, schedule=name, run_id=run_id, count=count)
        for namespace, name, run_id, count in db.execute(_KILLED, {"namespaces": scope})
    ]
    if len(found) > MAX_LISTED:
        form = replace(form, truncated=sorted([*form.truncated, "killed_processes"]))
    return replace(form, killed_processes=found[:MAX_LISTED])
