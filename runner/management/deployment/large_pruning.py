"""Searches a large namespace for the few schedules that can affect an apply which prunes there.

No index leads to them, so each step of the state machine would otherwise pass over all schedules. The search only
chooses rows. The state machine reads them again, and decides. Whatever the search misses, no step prunes a schedule that
another runs after.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from fencepost.runner.checkpoint.apply.deployment import pruning
from fencepost.runner.checkpoint.apply.deployment.inventory import Inventory, new_definitions, read_named
from fencepost.runner.checkpoint.apply.deployment.moved_work import possible_originals
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Pruning
from fencepost.runner.checkpoint.tables.deployment import schedule_sources
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import Summary
from fencepost.runner.checkpoint.tables.slices import NameScan
from fencepost.runner.schedule_spec import ScheduleSpec


@dataclass(slots=True)
class PruningSearch:
    """Finds the value of `Pruning.suspects`."""

    op: Apply
    scope: Pruning
    named: Inventory
    new: Sequence[ScheduleSpec]
    scan: NameScan
    _awaited: list[str] = field(default_factory=list)
    _restrained: list[str] = field(default_factory=list)
    _originals: list[str] = field(default_factory=list)

    @property
    def suspects(self) -> tuple[str, ...]:
        kinds = (self._awaited, self._restrained, self._originals)
        return tuple(sorted({each for ids in kinds for each in ids[: pruning.MAX_ROWS]}))

    def read_slice(self, db: sqlite3.Connection) -> None:
        ids = {schedule_id for (schedule_id,) in self.scan.select(db, "schedule_id")}
        omitted, others = self._split(db, ids - self.named.decoded.keys())
        self._awaited += self._with_staying_dependants(db, omitted)
        if not self.new:
            return
        self._restrained += (row.schedule_id for row in omitted if row.may_be_restrained)
        candidates = [row.schedule_id for row in others if row.source is None or row.has_former_names]
        if candidates and len(self._originals) < pruning.MAX_ROWS:
            rows = schedule_lists.by_id(db, candidates)
            self._originals += (row.schedule_id for row in possible_originals(rows, self.new, self.named))

    def _split(self, db: sqlite3.Connection, ids: set[str]) -> tuple[list[Summary], list[Summary]]:
        return pruning.split_omitted(self.op, self.scope, schedule_lists.summaries_by_id(db, ids))

    def _with_staying_dependants(self, db: sqlite3.Connection, omitted: Sequence[Summary]) -> Iterator[str]:
        """Yield the IDs of the omitted schedules that one of another source runs after."""
        ids_by_name = {row.full_name: row.schedule_id for row in omitted}
        dependants = schedule_lists.dependants_among(db, ids_by_name)
        _, staying = self._split(db, {schedule_id for schedule_id, _ in dependants.values()})
        for row in staying:
            _, upstream = dependants[row.full_name]
            yield ids_by_name[row.namespace, upstream]


def begin_search(db: sqlite3.Connection, op: Apply) -> PruningSearch | None:
    """Return the search for an apply, or None if there are so few schedules that the state machine can read them."""
    if not op.pruning:
        return None
    named = read_named(db, op, ignores_limits=True)
    new, namespaces = new_definitions(op, named), pruning.namespaces_of(op.pruning)
    groups = [*pruning.pruned_groups(op), *(pruning.unsourced_groups(op) if new else ())]
    limit = len(op.schedules) + pruning.MAX_ROWS
    counts = [schedule_sources.count_schedules(db, group, limit + 1) for group in groups]
    if new:
        counts += (len(schedule_lists.ids_of_renamed(db, namespace, limit + 1)) for namespace in namespaces)
    if max(counts, default=0) <= limit:
        return None
    return PruningSearch(op, op.pruning, named, new, schedule_lists.all_by_name(namespaces))
