"""Finds whether another schedule had a dependant's target, and so may have done its work before it was created.

A dependant follows its upstream for any time, including those before its creation. If it replaced another schedule,
that would repeat the work of every day whose upstream run is rerun.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from typing import Final

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schema import IS_SCHEDULE, JOB_RUN, LAST_DIGEST
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests

_IN_SCOPE: Final = "namespace = IFNULL(:scope, namespace) AND schedule_id != :id"
# An upstream with the same target does not do its dependant's work: the two are defined to run one after the other.
_UPSTREAM: Final = (
    "SELECT schedule_id FROM schedules WHERE namespace = :namespace AND name = :upstream AND digest = :digest"
)
_DEFINED_EARLIER: Final = (
    f"SELECT 1 FROM schedules INDEXED BY schedules_by_target WHERE {IS_SCHEDULE} AND {LAST_DIGEST} = :digest"
    f" AND IFNULL(created_ms, 0) < :created AND {_IN_SCOPE} AND schedule_id NOT IN ({_UPSTREAM}) LIMIT 1"
)
# Its runs are the only trace of a target that a schedule has since been edited away from.
_RAN_EARLIER: Final = (
    "SELECT 1 FROM runs INDEXED BY runs_of_target WHERE digest = :digest AND run_id < :first_run_id"
    f" AND NOT {JOB_RUN} AND {_IN_SCOPE} AND schedule_id NOT IN ({_UPSTREAM}) LIMIT 1"
)


def may_have_run(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a time precedes the creation of a dependant whose target another schedule had."""
    created_ms = coverage_of(schedule).created_ms
    if at_ms > created_ms:
        return False
    # The flag outlives the other schedule's history. A dependant from before cluster version 7 has none.
    return bool(schedule.had_predecessor) or exists(db, schedule.spec, created_ms, same_namespace=True)


def exists(db: sqlite3.Connection, spec: ScheduleSpec, created_ms: int, *, same_namespace: bool) -> bool:
    """Return whether a retained schedule, even a deleted one, had a dependant's target before `created_ms`.

    The search is limited to its namespace if `same_namespace` is set or the target uses an endpoint.
    """
    if not isinstance(spec.trigger, After):
        return False
    is_scoped = same_namespace or spec.endpoint is not None  # endpoints are per namespace
    values = {
        "id": spec.schedule_id,
        "namespace": spec.namespace,
        "scope": spec.namespace if is_scoped else None,
        "upstream": spec.trigger.schedule,
        "created": created_ms,
        "first_run_id": RunCursor(created_ms + 1, 0, "").first_run_id,
    }
    return any(
        db.execute(query, values | {"digest": digest}).fetchone() is not None
        for digest in equivalent_digests(default_target(spec))
        for query in (_DEFINED_EARLIER, _RAN_EARLIER)
    )
