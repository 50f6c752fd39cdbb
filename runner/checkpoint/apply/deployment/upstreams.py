"""Keeps `after` valid when an apply renames or prunes an upstream schedule."""

import sqlite3
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.deployment.plan import HAS_DEPENDANTS, Deployment
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec


class Renames(NamedTuple):
    """The properties of a `Deployment` with these names, computed once for all of its schedules."""

    new_names: Mapping[FullName, str]
    temporary_names: Mapping[FullName, str]


def with_current_upstreams(
    db: sqlite3.Connection, specs: Sequence[ScheduleSpec], new_names: Mapping[FullName, str]
) -> list[ScheduleSpec]:
    """Return the definitions, with each `after` that names a renamed schedule changed to its name after this apply.

    Args:
        new_names: the renames of this apply, by old name.
    """
    upstreams = {(spec.namespace, spec.trigger.schedule) for spec in specs if type(spec.trigger) is After}
    if not (upstreams := upstreams.difference(spec.full_name for spec in specs)):
        return list(specs)
    missing = upstreams.difference(name for name, _ in _live(schedule_lists.by_name(db, upstreams).items()))
    moved = {
        name: new_names.get(row.spec.full_name, row.spec.name)
        for name, rows in schedule_lists.by_former_name(db, missing).items()
        for _, row in _live((name, each) for each in reversed(rows))
    }
    moved |= new_names
    return [follow_upstream(spec, moved) for spec in specs]


def _live(rows: Iterable[tuple[FullName, Schedule]]) -> Iterable[tuple[FullName, Schedule]]:
    return ((name, row) for name, row in rows if row.deleted_ms is None)


def follow_upstream(spec: ScheduleSpec, new_names: Mapping[FullName, str]) -> ScheduleSpec:
    """Return a definition with the new name of the schedule that it runs after."""
    if type(spec.trigger) is After and (name := new_names.get((spec.namespace, spec.trigger.schedule))):
        return replace(spec, trigger=After(name))
    return spec


def row_to_compare(stored: Schedule, spec: ScheduleSpec, renames: Renames) -> Schedule:
    """Return a row whose `after` equals that of its new definition only if both mean the same schedule."""
    if not renames.new_names:
        return stored
    if stored.deleted_ms is not None and stored.spec.trigger == spec.trigger:
        # If the name of its deleted upstream passes to another schedule, that is a new upstream.
        return replace(stored, spec=follow_upstream(stored.spec, renames.temporary_names))
    # Following a renamed upstream is not a new dependency, which would drop the occurrences that wait for it.
    followed = follow_upstream(stored.spec, renames.new_names)
    return replace(stored, spec=followed) if followed.trigger == spec.trigger else stored


def deleted_dependants(db: sqlite3.Connection, new_names: Mapping[FullName, str]) -> dict[str, ScheduleSpec]:
    """Return by ID the definitions of the tombstones that ran after a renamed schedule, with its new name.

    With the old name, a revived dependant would take its upstream for a new one and leave out an occurrence. If another
    schedule took that name, the dependant could repeat an occurrence instead.
    """
    rows = schedule_lists.tombstones_after(db, new_names)
    return {row.schedule_id: follow_upstream(row.spec, new_names) for row in rows}


def other_dependants(
    db: sqlite3.Connection, new_names: Mapping[FullName, str], handled: Container[str]
) -> list[Schedule]:
    """Return the schedules that run after a renamed one, except those whose IDs are `handled`."""
    dependants = schedule_lists.dependants_among(db, new_names)
    ids = [schedule_id for schedule_id, _ in dependants.values() if schedule_id not in handled]
    return schedule_lists.by_id(db, ids)


def find_orphan(
    db: sqlite3.Connection, found: Deployment, specs: Collection[ScheduleSpec], gone: Container[FullName]
) -> OpResult | None:
    """Return the refusal of pruning a schedule that another still runs after, or None.

    Args:
        specs: the definitions that the apply stores.
        gone: the names that it prunes or renames.
    """
    pruned = found.pruned_names
    # A definition ranks among the dependants of its stored upstream, so those are read too.
    stored = schedule_lists.by_name(db, (spec.full_name for spec in specs if _runs_after_any(spec, pruned))).values()
    former_upstreams = {
        (row.spec.namespace, row.spec.trigger.schedule) for row in stored if type(row.spec.trigger) is After
    }
    dependants = schedule_lists.dependants_among(db, pruned | former_upstreams)
    # The dependants of one upstream rank together, so a group that is gone as a whole need not be sorted.
    staying = {(name[0], upstream) for name, (_, upstream) in dependants.items() if name not in gone}
    ordered = schedule_lists.in_refusal_order(
        {name: upstream for name, (_, upstream) in dependants.items() if (name[0], upstream) in staying}
    )
    links = {name: upstream for name, upstream in ordered.items() if name not in gone}
    links |= {spec.full_name: spec.trigger.schedule if type(spec.trigger) is After else "" for spec in specs}
    for (namespace, name), upstream in links.items():
        if (namespace, upstream) in pruned:
            detail = {"schedule": f"{namespace}/{name}", "runs_after": f"{namespace}/{upstream}"}
            return OpResult("refused", HAS_DEPENDANTS, detail=detail)
    return None


def _runs_after_any(spec: ScheduleSpec, upstreams: Container[FullName]) -> bool:
    return type(spec.trigger) is After and (spec.namespace, spec.trigger.schedule) in upstreams
