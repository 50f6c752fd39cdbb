"""Finds the applies that can be checked and committed alongside others of their namespace; see `namespace_locks`."""

import sqlite3
from collections.abc import Hashable
from dataclasses import dataclass

from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import ApplyQuery
from fencepost.runner.checkpoint.apply.deployment.inventory import digests_of
from fencepost.runner.checkpoint.apply.deployment.pruning import identity_of, work_identity_of
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.schedule_spec import After, ScheduleSpec


@dataclass(frozen=True, slots=True)
class Footprint:
    """What an apply concerns, as the keys of a readers-writer lock. An apply without one may concern anything."""

    exclusive: frozenset[Hashable]
    shared: frozenset[Hashable] = frozenset()

    def conflicts_with(self, other: Footprint) -> bool:
        return bool(self.exclusive & other.exclusive or self.exclusive & other.shared or self.shared & other.exclusive)


def read_footprint(db: sqlite3.Connection, body: ApplyBody, options: ApplyQuery) -> Footprint | None:
    """Return the name and work of an apply's only schedule, if its checks can involve no other name or work."""
    has_owner = options.set is not None or bool(body.sources)  # such an apply is compared with all that it owns
    if len(body.schedules) != 1 or has_owner or options.prune or body.withdrawn:
        return None
    (schedule,) = body.schedules
    if schedule.renamed_from:
        return None
    try:
        spec = spec_of(schedule, Calendars(), "")
    except InvalidDefinition:  # or it excludes a calendar, which may be too large to load here
        return None
    row = queries.schedule_named(db, *spec.full_name)
    if isinstance(spec.trigger, After) or _was_linked(db, spec, row):
        return None
    name = frozenset({spec.qualified_name})
    work = frozenset({work_identity_of(spec), *(identity_of(spec, digest) for digest in digests_of(spec))})
    # A copy is refused or warned about only if it is new, and one of the two is not idempotent. Others get a note,
    # which is not worth a wait, because the next apply of either prints it too.
    if (spec.idempotent is False or spec.is_undeclared) and row is None:
        return Footprint(exclusive=name | work)
    return Footprint(exclusive=name, shared=work)


def _was_linked(db: sqlite3.Connection, spec: ScheduleSpec, row: Schedule | None) -> bool:
    """Return whether the stored state may tie this name to another: by a rename, a replacement or a dependency."""
    if row is None:
        return bool(schedule_lists.by_former_name(db, {spec.full_name}))
    return row.deleted_ms is not None or isinstance(row.spec.trigger, After)
