"""Finds whether another schedule had a dependant's target, and so may have done its work before it was created.

A dependant follows its upstream for any time, including those before its creation. If it replaced another schedule,
that would repeat the work of every day whose upstream run is rerun. The same holds for the days on which it was deleted.

From cluster version 8, an enabled schedule that still has the target in another namespace *shares* it, as tenants do. It
is no predecessor, and nor are its runs. But a move to another namespace looks the same until the old schedule is deleted,
so a dependant that was found to share its target is checked again for each past time.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schema import IS_SCHEDULE, JOB_RUN, LAST_DIGEST
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests

SHARED: Final = -1
"""The `predecessor_until_ms` of a dependant whose target only other namespaces' enabled schedules had.

Only a caller who may see all namespaces stores it, so the later checks reveal nothing to a dependant that is kept apart.
"""

_IN_SCOPE: Final = "namespace = IFNULL(:scope, namespace) AND schedule_id != :id"
# An upstream with the same target does not do its dependant's work: the two are defined to run one after the other.
_UPSTREAM: Final = (
    "SELECT schedule_id FROM schedules WHERE namespace = :namespace AND name = :upstream AND digest = :digest"
)


def _is_candidate(table: str) -> str:
    """Return SQL: the schedule of a row of this table counts as a predecessor."""
    is_sharer = (
        f"SELECT 1 FROM schedules AS sharer WHERE sharer.schedule_id = {table}.schedule_id AND {IS_SCHEDULE}"
        f" AND +{LAST_DIGEST} IN (SELECT value FROM json_each(:shared)) AND enabled AND namespace != :namespace"
    )
    return f"{_IN_SCOPE} AND schedule_id NOT IN ({_UPSTREAM}) AND NOT EXISTS ({is_sharer})"


# The range of namespaces lets a search of one namespace seek to it.
_DEFINED_EARLIER: Final = (
    f"SELECT 1 FROM schedules INDEXED BY schedules_by_work WHERE {IS_SCHEDULE} AND {LAST_DIGEST} = :digest"
    " AND namespace BETWEEN IFNULL(:scope, '') AND IFNULL(:scope, char(1114111))"
    f" AND IFNULL(created_ms, 0) < :created AND {_is_candidate('schedules')} LIMIT 1"
)
# Its runs are the only trace of a target that a schedule has since been edited away from.
_RAN: Final = (
    "SELECT 1 FROM runs INDEXED BY runs_by_target WHERE digest = :digest AND run_id >= :low AND run_id < :high"
    f" AND NOT {JOB_RUN} AND {_is_candidate('runs')} LIMIT 1"
)


class _Search(NamedTuple):
    """Which other schedules count.

    Attributes:
        same_namespace: the caller must not learn about other namespaces.
        shared: an enabled schedule of another namespace does not count if it has the target of one of these.
    """

    same_namespace: bool
    shared: Sequence[ScheduleSpec] = ()


def may_have_run(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether another schedule may have done the work of a dependant's occurrence."""
    if schedule.predecessor_until_ms == SHARED:
        return _has_stopped_sharing(db, schedule, at_ms)
    if at_ms <= (schedule.predecessor_until_ms or -1):
        return True  # this outlives the other schedule's history
    # A dependant from before cluster version 7 has no such time.
    created_ms = coverage_of(schedule).created_ms
    return at_ms <= created_ms and _existed_before(db, schedule.spec, created_ms, _Search(same_namespace=True))


def _has_stopped_sharing(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a time precedes a dependant, and a schedule that shared its target is now paused or deleted.

    One that was edited to another target does not count: tenants get a new version of a command one after the other.
    """
    spec = schedule.spec
    started_ms = max(coverage_of(schedule).created_ms, schedule.defined_ms or 0)  # the latter covers a revival
    if at_ms > started_ms or not isinstance(spec.trigger, After):
        return False
    return _has_row(db, _DEFINED_EARLIER, spec, {"created": started_ms}, _Search(same_namespace=False, shared=(spec,)))


def has_known_predecessor(schedule: Schedule) -> bool:
    """Return whether an apply has found a predecessor of this dependant."""
    return schedule.predecessor_until_ms not in {None, SHARED}


def until_ms_after(
    db: sqlite3.Connection,
    spec: ScheduleSpec,
    stored: Schedule | None,
    now_ms: int,
    version: int,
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
    until_ms = _find_until_ms(db, spec, stored, now_ms, _Search(same_namespace))
    if until_ms == known_ms or not Feature.SHARED_TARGETS.is_in(version):
        return until_ms
    until_ms = _find_until_ms(db, spec, stored, now_ms, _Search(same_namespace, shared=_targets_of(spec, stored)))
    return SHARED if until_ms is None else until_ms


def _find_until_ms(
    db: sqlite3.Connection, spec: ScheduleSpec, stored: Schedule | None, now_ms: int, search: _Search
) -> int | None:
    if stored is None:
        return now_ms if _existed_before(db, spec, now_ms, search) else None

    spec = replace(spec, schedule_id=stored.schedule_id)
    if stored.deleted_ms is not None and _ran_between(db, spec, stored.deleted_ms, now_ms, search):
        return now_ms
    if stored.predecessor_until_ms is not None:
        return stored.predecessor_until_ms
    created_ms = coverage_of(stored).created_ms
    has_predecessor = any(_existed_before(db, each, created_ms, search) for each in _targets_of(spec, stored))
    return created_ms if has_predecessor else None


def _targets_of(spec: ScheduleSpec, stored: Schedule | None) -> tuple[ScheduleSpec, ...]:
    """Return the definitions whose targets count. The old one does, because the edit may only correct it."""
    if stored is None or stored.deleted_ms is not None:  # a tombstone has no target
        return (spec,)
    return spec, stored.spec


def ran_between(
    db: sqlite3.Connection, spec: ScheduleSpec, first_ms: int, last_ms: int, *, same_namespace: bool
) -> bool:
    """Return whether another schedule has a run of this one's target for a time in an inclusive span."""
    return _ran_between(db, spec, first_ms, last_ms, _Search(same_namespace))


def _ran_between(db: sqlite3.Connection, spec: ScheduleSpec, first_ms: int, last_ms: int, search: _Search) -> bool:
    low, high = (RunCursor(at_ms, 0, "").first_run_id for at_ms in (first_ms, last_ms + 1))
    return _has_row(db, _RAN, spec, {"low": low, "high": high}, search)


def _existed_before(db: sqlite3.Connection, spec: ScheduleSpec, created_ms: int, search: _Search) -> bool:
    """Return whether a retained schedule, even a deleted one, had a dependant's target before its creation."""
    if not isinstance(spec.trigger, After):
        return False
    if _has_row(db, _DEFINED_EARLIER, spec, {"created": created_ms}, search):
        return True
    return _ran_between(db, spec, 0, created_ms, search)


def _has_row(
    db: sqlite3.Connection, query: str, spec: ScheduleSpec, bounds: dict[str, object], search: _Search
) -> bool:
    is_scoped = search.same_namespace or spec.endpoint is not None  # endpoints are per namespace
    shared = [digest for each in search.shared for digest in equivalent_digests(default_target(each))]
    values = bounds | {
        "id": spec.schedule_id,
        "namespace": spec.namespace,
        "scope": spec.namespace if is_scoped else None,
        "upstream": spec.trigger.schedule if isinstance(spec.trigger, After) else None,
        "shared": msgspec.json.encode(shared).decode(),
    }
    digests = equivalent_digests(default_target(spec))
    return any(db.execute(query, values | {"digest": digest}).fetchone() is not None for digest in digests)
