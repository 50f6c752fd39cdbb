"""Warns of a rerun that no connected worker can start."""

import sqlite3

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.follow_edit import edited_target
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.request_kinds import DiagnoseTarget


def rerun_warning(db: sqlite3.Connection, run_id: str, diagnose: DiagnoseTarget) -> str | None:
    """Return a warning if a run's pool has workers, but none that can run the target that its rerun keeps.

    It does not name the run, so that equal warnings can be counted.
    """
    run = queries.run(db, run_id)
    if run is None or diagnose(None, run.pool, run.namespace) is not None:
        return None
    problem = diagnose(queries.verified_target(db, run.digest), run.pool, run.namespace)
    if problem is None or not problem.waits or (schedule := queries.schedule(db, run.schedule_id)) is None:
        return None
    edited = edited_target(db, replace(run, state=RunState.PENDING), schedule)
    if edited is not None and diagnose(edited, schedule.spec.pool, run.namespace) is None:
        return None  # it never had a permit, so it will follow the edit
    waits = "waits" if run.is_job else "can block its schedule"
    until = "until a compatible worker connects or you cancel it"
    return f"{problem.message}; the rerun keeps its original target, and {waits} {until}"
