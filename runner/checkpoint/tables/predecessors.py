"""Finds whether another schedule had a dependant's target, and so may have done its work before it was created.

A dependant follows its upstream for any time, including those before its creation. If it replaced another schedule,
that would repeat the work of every day whose upstream run is rerun. The same holds for the days on which it was deleted.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from typing import Final

from msgspec.structs import replace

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
_RAN: Final = (
    "SELECT 1 FROM runs INDEXED BY runs_by_target WHERE digest = :digest AND run_id >= :low AND run_id < :high"
    f" AND NOT {JOB_RUN} AND {_IN_SCOPE} AND schedule_id NOT IN ({_UPSTREAM}) LIMIT 1"
)


def may_have_run(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether another schedule may have done the work of a dependant's occurrence."""
    if at_ms <= (schedule.predecessor_until_ms or -1):
        return True  # this outlives the other schedule's history
    # A dependant from before cluster version 7 has no such time.
    created_ms = coverage_of(schedule).created_ms
    return at_ms <= created_ms and _existed_before(db, schedule.spec, created_ms, same_namespace=True)


def until_ms_after(
    db: sqlite3.Connection,
    spec: ScheduleSpec,
    stored: Schedule | None,
    now_ms: int,
    *,
    is_replacement: bool,
    same_namespace: bool,
) -> int | None:
    """Return a schedule's `predecessor_until_ms` once `spec` has replaced the `stored` definition, if it had one.

    Args:
        is_replacement: the apply prunes a schedule with the same work, even if settings such as its timeout differ.
        same_namespace: the caller must not learn about other namespaces.
    """
    known_ms = None if stored is None else stored.predecessor_until_ms
    if not isinstance(spec.trigger, After):
        return known_ms
    if is_replacement:
        return now_ms
    if stored is None:
        return now_ms if _existed_before(db, spec, now_ms, same_namespace=same_namespace) else None

    spec = replace(spec, schedule_id=stored.schedule_id)
    if stored.deleted_ms is not None and ran_between(
        db, spec, stored.deleted_ms, now_ms, same_namespace=same_namespace
    ):
        return now_ms
    if known_ms is not None:
        return known_ms
    # The old target counts too, because the edit may only correct it. A tombstone has none.
    specs = (spec, stored.spec) if stored.deleted_ms is None else (spec,)
    created_ms = coverage_of(stored).created_ms
    has_predecessor = any(_existed_before(db, each, created_ms, same_namespace=same_namespace) for each in specs)
    return created_ms if has_predecessor else None


def ran_between(
    db: sqlite3.Connection, spec: ScheduleSpec, first_ms: int, last_ms: int, *, same_namespace: bool
) -> bool:
    """Return whether another schedule has a run of this one's target for a time in an inclusive span."""
    low, high = (RunCursor(at_ms, 0, "").first_run_id for at_ms in (first_ms, last_ms + 1))
    return _has_row(db, _RAN, spec, {"low": low, "high": high}, same_namespace=same_namespace)


def _existed_before(db: sqlite3.Connection, spec: ScheduleSpec, created_ms: int, *, same_namespace: bool) -> bool:
    """Return whether a retained schedule, even a deleted one, had a dependant's target before its creation."""
    if not isinstance(spec.trigger, After):
        return False
    if _has_row(db, _DEFINED_EARLIER, spec, {"created": created_ms}, same_namespace=same_namespace):
        return True
    return ran_between(db, spec, 0, created_ms, same_namespace=same_namespace)


def _has_row(
    db: sqlite3.Connection, query: str, spec: ScheduleSpec, bounds: dict[str, object], *, same_namespace: bool
) -> bool:
    is_scoped = same_namespace or spec.endpoint is not None  # endpoints are per namespace
    values = bounds | {
        "id": spec.schedule_id,
        "namespace": spec.namespace,
        "scope": spec.namespace if is_scoped else None,
        "upstream": spec.trigger.schedule if isinstance(spec.trigger, After) else None,
    }
    digests = equivalent_digests(default_target(spec))
    return any(db.execute(query, values | {"digest": digest}).fetchone() is not None for digest in digests)
