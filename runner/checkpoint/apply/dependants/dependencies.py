"""Validates `after` dependencies: the upstream schedule must exist in the same namespace, and cycles are forbidden."""

import sqlite3
from collections import Counter
from collections.abc import Container, Iterable, Mapping
from typing import Final

from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.schedule_spec import After, FullName, Manual, OnEvents, ScheduleSpec

MAX_DEPENDANTS: Final = 32
"""Dependents per schedule. One command creates a run for each of them."""

NO_PREDECESSOR: Final = "no_predecessor"
CYCLE: Final = "runs_after_itself"
TOO_MANY_DEPENDANTS: Final = "too_many_dependants"


def find_invalid_dependency(
    db: sqlite3.Connection, edits: Iterable[tuple[ScheduleSpec, Schedule | None]], gone: Container[FullName]
) -> tuple[str, str] | None:
    """Return the reason code and schedule name of the first invalid dependency, or None.

    Only namespaces with a new dependency or a newly manual schedule are checked. The order of schedules is irrelevant.

    Args:
        edits: each definition with its stored row, if any.
        gone: the names that are pruned or renamed at the same time.
    """
    specs: dict[str, dict[str, ScheduleSpec]] = {}
    new: dict[str, dict[str, str]] = {}
    for spec, stored in edits:
        specs.setdefault(spec.namespace, {})[spec.name] = spec
        if isinstance(spec.trigger, After) and not _trigger_unchanged(spec, stored):
            new.setdefault(spec.namespace, {})[spec.name] = spec.trigger.schedule
        elif isinstance(spec.trigger, Manual) and stored is not None and not _trigger_unchanged(spec, stored):
            new.setdefault(spec.namespace, {})  # its dependants would never run again
    for namespace, links in new.items():
        nearby = _read_nearby_links(db, namespace, specs[namespace])
        found = _first_graph_error(db, namespace, specs[namespace], links, gone, nearby)
        if found is not None:
            return found[0], f"{namespace}/{found[1]}"
    return None


def _read_nearby_links(db: sqlite3.Connection, namespace: str, specs: Mapping[str, ScheduleSpec]) -> dict[str, str]:
    """Return by name the upstream of each stored dependant in the chains of these definitions. Others cannot break."""
    links: dict[str, str] = {}
    upstreams = {spec.trigger.schedule for spec in specs.values() if isinstance(spec.trigger, After)}
    above = upstreams
    for _ in range(MAX_CHAIN + 1):
        rows = schedule_lists.by_name(db, ((namespace, name) for name in above)).values()
        found = {
            row.spec.name: row.spec.trigger.schedule
            for row in rows
            if row.deleted_ms is None and isinstance(row.spec.trigger, After)
        }
        links |= found
        above = set(found.values())
    links |= _read_dependants(db, namespace, upstreams)  # they count toward the upstream's limit
    below: Iterable[str] = specs
    for _ in range(MAX_CHAIN + 1):
        below = dependants = _read_dependants(db, namespace, below)
        links |= dependants
    ordered = schedule_lists.in_refusal_order({(namespace, name): upstream for name, upstream in links.items()})
    return {name: upstream for (_, name), upstream in ordered.items()}


def _read_dependants(db: sqlite3.Connection, namespace: str, upstreams: Iterable[str]) -> dict[str, str]:
    dependants = schedule_lists.dependants_among(db, ((namespace, name) for name in upstreams))
    return {name: upstream for (_, name), (_, upstream) in dependants.items()}


def _trigger_unchanged(spec: ScheduleSpec, stored: Schedule | None) -> bool:
    """Return whether the schedule exists, is not deleted and already has the trigger of `spec`."""
    return stored is not None and stored.deleted_ms is None and stored.spec.trigger == spec.trigger


def _first_graph_error(
    db: sqlite3.Connection,
    namespace: str,
    specs: Mapping[str, ScheduleSpec],
    new: Mapping[str, str],
    gone: Container[FullName],
    stored_links: Mapping[str, str],
) -> tuple[str, str] | None:
    """Return the reason code and schedule name of the first fault in the resulting dependency graph, or None.

    Faults are an unusable upstream, over `MAX_DEPENDANTS` dependants, and a cycle or a chain beyond `MAX_CHAIN`.
    `specs` override the stored definitions; `new` maps each schedule with a new dependency to its upstream.
    """
    for name, upstream in new.items():
        if not _can_be_upstream(specs[upstream] if upstream in specs else _live_spec(db, namespace, upstream)):
            return NO_PREDECESSOR, name
    links = {name: upstream for name, upstream in stored_links.items() if name not in specs}
    links = {name: upstream for name, upstream in links.items() if (namespace, name) not in gone}
    links |= {name: spec.trigger.schedule for name, spec in specs.items() if isinstance(spec.trigger, After)}
    for name, upstream in links.items():
        if upstream in specs and isinstance(specs[upstream].trigger, Manual):
            return NO_PREDECESSOR, name
    for upstream, count in Counter(links.values()).items():
        if count > MAX_DEPENDANTS:
            return TOO_MANY_DEPENDANTS, upstream
    for name in links:
        chain = [name]
        while (upstream := links.get(chain[-1], "")) and len(chain) <= MAX_CHAIN + 1:
            chain.append(upstream)
        if len(chain) > MAX_CHAIN + 1:
            return CYCLE, next((each for each in chain if each in new), name)
    return None


def _can_be_upstream(spec: ScheduleSpec | None) -> bool:
    """Return whether `spec` can be an upstream schedule: it exists and is neither manual nor a notification rule."""
    return spec is not None and not isinstance(spec.trigger, Manual | OnEvents)


def _live_spec(db: sqlite3.Connection, namespace: str, name: str) -> ScheduleSpec | None:
    """Return a schedule's definition, or None if it is missing or deleted."""
    stored = queries.schedule_named(db, namespace, name)
    return None if stored is None or stored.deleted_ms is not None else stored.spec
