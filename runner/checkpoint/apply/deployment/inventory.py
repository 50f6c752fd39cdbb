"""Reads the stored state that `rules.plan_deployment` decides by."""

import sqlite3
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain

from msgspec import UNSET

from fencepost.runner.checkpoint.apply.deployment import pruning
from fencepost.runner.checkpoint.apply.deployment.former_names import names_to_look_up
from fencepost.runner.checkpoint.apply.schedules.restraints import has_progress, is_paused
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Pruning
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.deployment import schedule_sources
from fencepost.runner.checkpoint.tables.deployment.schedule_sources import SourceGroup
from fencepost.runner.checkpoint.tables.deployment.similar_schedules import ids_with_work
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import Summary
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests


@dataclass(slots=True)
class Inventory:
    """The stored definitions that an apply may concern. However many it omits, a bounded number are decoded.

    Attributes:
        named: the rows, tombstones too, whose names it declares or gives in `renamed_from`.
        formerly_named: the rows that once had such a name.
        omitted: the definitions of its source that it leaves out, and therefore prunes or withdraws. If they
            take several steps to prune, only those that can decide the next step.
        unlisted: how many more it prunes. They are counted only until they exceed the limit on deletions, if any.
        others: in the namespaces that it prunes, the schedules of other sources that a rule may concern.
        decoded: by ID, the rows of the first two, and those of the last two that one command can handle.
        upstreams: in a large apply, the omitted schedules that others run after.
        busy: the IDs of the decoded rows that have an unfinished or Unknown run.
        ignores_limits: the cluster version has `Feature.WORK_WITHOUT_LIMITS`.
        same_work: in such a version, the IDs of the schedules that do the work of a new definition.
    """

    named: dict[FullName, Schedule]
    formerly_named: dict[FullName, list[Schedule]]
    omitted: list[Summary] = field(default_factory=list)
    unlisted: int = 0
    others: list[Summary] = field(default_factory=list)
    decoded: dict[str, Schedule] = field(default_factory=dict)
    upstreams: set[FullName] = field(default_factory=set)
    busy: set[str] = field(default_factory=set)
    ignores_limits: bool = False
    same_work: set[str] = field(default_factory=set)

    def restraint_of(self, row: Schedule) -> str | None:
        """Return what limits a schedule's runs and would not limit those of a copy, or None."""
        if is_paused(row):
            return "held" if row.is_held else "paused"
        if has_progress(row):
            return "max_runs"
        return "unfinished_run" if row.schedule_id in self.busy else None

    def rows_of(self, summaries: Iterable[Summary]) -> list[Schedule]:
        """Return those of the rows that are decoded, by name."""
        rows = [self.decoded[each.schedule_id] for each in summaries if each.schedule_id in self.decoded]
        return sorted(rows, key=lambda row: row.spec.full_name)


def digests_of(*specs: ScheduleSpec) -> list[str]:
    """Return the digests under which the targets of these definitions may be stored."""
    return [digest for spec in specs for digest in equivalent_digests(default_target(spec))]


def read_named(db: sqlite3.Connection, op: Apply, *, ignores_limits: bool) -> Inventory:
    """Read only the rows that an apply names or may rename."""
    declared = {spec.full_name for spec in op.schedules}
    named = schedule_lists.by_name(db, declared)
    wanted = {
        (spec.namespace, name)
        for spec in op.schedules
        for name in names_to_look_up(op, spec, named.get(spec.full_name))
    }
    stored = Inventory(named | schedule_lists.by_name(db, wanted - declared), schedule_lists.by_former_name(db, wanted))
    stored.decoded = {row.schedule_id: row for row in chain(stored.named.values(), *stored.formerly_named.values())}
    stored.ignores_limits = ignores_limits
    return stored


def new_definitions(op: Apply, stored: Inventory) -> list[ScheduleSpec]:
    """Return the definitions whose name no live schedule has."""
    live = {name for name, row in stored.named.items() if row.deleted_ms is None}
    return [spec for spec in op.schedules if spec.full_name not in live]


def read_inventory(db: sqlite3.Connection, op: Apply, *, ignores_limits: bool = False) -> Inventory:
    """Read the rows that an apply names, may rename or omits."""
    stored = read_named(db, op, ignores_limits=ignores_limits)
    declared, new = {spec.full_name for spec in op.schedules}, new_definitions(op, stored)
    if ignores_limits and (op.pruning or op.withdrawn):
        stored.same_work = ids_with_work(db, new)
    if op.pruning:
        ids = _ids_to_summarize(db, op, op.pruning, new, stored)
        ids.difference_update(row.schedule_id for name, row in stored.named.items() if name in declared)
        namespaces = set(pruning.namespaces_of(op.pruning))
        omitted = (row for row in schedule_lists.summaries_by_id(db, ids) if row.namespace in namespaces)
        stored.omitted, stored.others = pruning.split_omitted(op, op.pruning, omitted)
        stored.unlisted = _count_unlisted(db, op, op.pruning, stored)
    elif op.withdrawn:
        withdrawn = schedule_lists.by_name(db, set(op.withdrawn) - declared).values()
        stored.omitted = list(schedule_lists.summaries_by_id(db, [row.schedule_id for row in withdrawn]))
    if len(op.schedules) + len(stored.omitted) > pruning.MAX_ROWS:
        stored.upstreams = pruning.upstreams_among(db, stored.omitted)
    if stored.omitted or stored.others:
        stored.decoded |= {row.schedule_id: row for row in schedule_lists.by_id(db, _ids_to_decode(new, stored))}
    stored.busy = schedule_lists.with_open_runs(db, list(stored.decoded))
    return stored


def _ids_to_summarize(
    db: sqlite3.Connection, op: Apply, scope: Pruning, new: Sequence[ScheduleSpec], stored: Inventory
) -> set[str]:
    """Select what an apply may prune, and the few others that its rules can concern, out of perhaps 100,000."""
    new_digests = set(digests_of(*new))
    ids = {*stored.decoded, *stored.same_work, *(scope.suspects or ())}
    for namespace in pruning.namespaces_of(scope) if new else ():
        ids.update(schedule_lists.ids_with_digests(db, namespace, new_digests))
    if new and scope.suspects is UNSET:
        for namespace in pruning.namespaces_of(scope):
            ids.update(schedule_lists.ids_of_renamed(db, namespace))
        for group in pruning.unsourced_groups(op):
            ids.update(schedule_sources.first_schedules(db, group, -1).values())
    for group in pruning.pruned_groups(op):
        ids.update(_ids_to_prune(db, op, group, new_digests, known=len(ids)))
    return ids


def _ids_to_prune(
    db: sqlite3.Connection, op: Apply, group: SourceGroup, new_digests: Collection[str], known: int
) -> set[str]:
    """Select a whole group or, if it is large, enough of it that the rules decide as they would with all of it.

    Args:
        known: how many rows are selected for other reasons. `_ids_to_decode` may pass over each of them.
    """
    ids = set(schedule_sources.rule_ids(db, group))
    limit = known + pruning.MAX_ROWS + 1
    if schedule_sources.count_schedules(db, group, limit + 1) <= limit:
        return ids.union(schedule_sources.first_schedules(db, group, limit).values())
    ids.update(_ids_of_declared_upstreams(db, op, group.namespace))
    ids.update(schedule_sources.ids_with_digests(db, group, new_digests))
    if op.pruning and op.pruning.suspects is not UNSET:
        return ids | _first_ids_with_dependants(db, group, limit + len(ids))
    ids.update(schedule_sources.linked_ids(db, group))
    limit += len(ids)
    if new_digests:
        ids.update(schedule_sources.first_restrained_ids(db, group, limit))
    return ids.union(schedule_sources.first_schedules(db, group, limit).values())


def _first_ids_with_dependants(db: sqlite3.Connection, group: SourceGroup, limit: int) -> set[str]:
    """Select the first schedules of a group, and the first at each depth below them. A chain is pruned from its end."""
    level = schedule_sources.first_schedules(db, group, limit)
    ids = set(level.values())
    for _ in range(MAX_CHAIN):
        dependants = schedule_lists.dependants_among(db, ((group.namespace, name) for name in level))
        level = {name: schedule_id for (_, name), (schedule_id, _) in sorted(dependants.items())[:limit]}
        ids.update(level.values())
    return ids


def _ids_of_declared_upstreams(db: sqlite3.Connection, op: Apply, namespace: str) -> list[str]:
    """Select the schedules that an `after` of the apply may mean, by their current or a former name."""
    triggers = (spec.trigger for spec in op.schedules if spec.namespace == namespace)
    names = {(namespace, each.schedule) for each in triggers if isinstance(each, After)}
    rows = chain(schedule_lists.by_name(db, names).values(), *schedule_lists.by_former_name(db, names).values())
    return [row.schedule_id for row in rows]


def _count_unlisted(db: sqlite3.Connection, op: Apply, scope: Pruning, stored: Inventory) -> int:
    declared = {spec.full_name for spec in op.schedules}
    live = [row for name, row in stored.named.items() if name in declared and row.deleted_ms is None]
    listed = Counter(SourceGroup(row.namespace, row.set_name, row.source) for row in stored.omitted if not row.is_rule)
    listed.update(SourceGroup(row.spec.namespace, row.set_name, row.source) for row in live if not row.spec.is_rule)
    enough = min(scope.limit or 0, 1 << 60) + 1  # it must fit an integer of SQLite
    return sum(
        schedule_sources.count_schedules(db, group, listed[group] + enough) - listed[group]
        for group in pruning.pruned_groups(op)
    )


def _ids_to_decode(new: Sequence[ScheduleSpec], stored: Inventory) -> list[str]:
    """Select the rows to prune next, and those that a new schedule may replace or copy."""
    new_digests = set(digests_of(*new))

    def resembles_new(row: Summary) -> bool:
        return row.digest in new_digests or row.schedule_id in stored.same_work

    omitted = [row for row in stored.omitted if row.schedule_id not in stored.decoded]
    # An upstream has to wait for its dependants, which this apply may be about to edit.
    omitted.sort(key=lambda row: (row.full_name in stored.upstreams, resembles_new(row)))
    groups = [omitted]
    if new_digests:
        groups.append([row for row in omitted if resembles_new(row)])
        groups.append([row for row in omitted if row.may_be_restrained])
        groups.append([row for row in stored.others if resembles_new(row)])
        groups.append([row for row in stored.others if row.has_former_names])
        # A task may have thousands of schedules, such as one for each customer, and one of them shows that it is in use.
        others = [row for row in stored.others if row.schedule_id not in stored.decoded]
        unsourced = {row.task or row.digest: row for row in reversed(others) if row.source is None}
        groups.append(sorted(unsourced.values(), key=lambda row: row.task is None))
    return [row.schedule_id for group in groups for row in group[: pruning.MAX_ROWS]]
