"""Which definitions an apply may prune, and the steps of a large one. Commands of cluster version 5 use this too."""

import sqlite3
from collections import defaultdict
from collections.abc import Container, Hashable, Iterable, Mapping, Sequence
from typing import Final, cast, get_args

from msgspec import UNSET

from fencepost.models.common import Source
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Pruning
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.deployment.schedule_sources import SourceGroup, group_of
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import Summary
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, AppliedBy, FullName, ScheduleSpec
from fencepost.runner.target_fields import work_of

MAX_ROWS: Final = 1_050
"""The definitions that one command may apply and prune together."""
DELETIONS_PER_STEP: Final = 500
"""A larger apply first prunes in steps of this size, so that no old schedule runs beside a new one."""


class GoneNames:
    """The names that an apply renames or prunes, including those that only a later step lists."""

    def __init__(self, db: sqlite3.Connection, plan: Deployment) -> None:
        self._db, self._groups = db, set(plan.unlisted_in)
        self._listed = {*plan.new_names, *plan.pruned_names}
        self._declared = plan.rows.keys()

    def __contains__(self, name: object) -> bool:
        if name in self._listed:
            return True
        if not self._groups or name in self._declared:
            return False
        return group_of(self._db, cast("FullName", name)) in self._groups


def namespaces_of(pruning: Pruning) -> list[str]:
    return sorted({namespace for each in pruning.namespaces.values() for namespace in each})


def groups_of(sources: Iterable[AppliedBy], namespaces: Mapping[Source, Sequence[str]]) -> list[SourceGroup]:
    """Return the group of each source in each of the namespaces of its kind."""
    return [SourceGroup(namespace, set_name, kind) for kind, set_name in sources for namespace in namespaces[kind]]


def pruned_groups(op: Apply) -> list[SourceGroup]:
    """Return the groups whose omitted schedules an apply prunes."""
    if not op.pruning:
        return []
    if op.pruning.sources is not UNSET:
        return groups_of(op.pruning.sources, op.pruning.namespaces)
    set_name = op.origin.set_name if op.origin else None
    if op.pruning.any_source:
        sources = (None, *get_args(Source))
        return [SourceGroup(namespace, set_name, each) for namespace in namespaces_of(op.pruning) for each in sources]
    reach = {(namespace, source) for source, each in op.pruning.namespaces.items() for namespace in each}
    return [SourceGroup(namespace, set_name, source) for namespace, source in sorted(reach)]


def unsourced_groups(op: Apply) -> list[SourceGroup]:
    """Return the groups without a source that stay, although the apply prunes their namespace."""
    pruned = pruned_groups(op)
    groups = (SourceGroup(namespace, None, None) for namespace in (namespaces_of(op.pruning) if op.pruning else ()))
    return [group for group in groups if group not in pruned]


def split_omitted(op: Apply, pruning: Pruning, omitted: Iterable[Summary]) -> tuple[list[Summary], list[Summary]]:
    """Return the omitted definitions that an apply prunes, and the omitted schedules of other sources."""
    groups, prunable, others = set(pruned_groups(op)), list[Summary](), list[Summary]()
    for each in omitted:
        if SourceGroup(each.namespace, each.set_name, each.source) in groups and may_delete(pruning, each):
            prunable.append(each)
        elif not each.is_rule:
            others.append(each)
    return prunable, others


def may_delete(pruning: Pruning, row: Summary) -> bool:
    """Return whether a definition is a schedule, or a rule that the caller could apply."""
    if not row.is_rule:
        return True
    return pruning.rules == "all" or (pruning.rules == "namespace" and not row.watches_cluster)


def upstreams_among(db: sqlite3.Connection, rows: Iterable[Summary]) -> set[FullName]:
    """Return the schedules that others run after, among these rows."""
    dependants = schedule_lists.dependants_among(db, (row.full_name for row in rows))
    return {(namespace, upstream) for (namespace, _), (_, upstream) in dependants.items()}


def first_step(removable: Sequence[Schedule], new_digests: Container[str]) -> list[Schedule]:
    """Return what to prune first. It never leaves just one of several equal schedules, which would then be renamed."""
    identities = {row.schedule_id: identity_of(row.spec, row.digest) for row in removable if row.digest in new_digests}
    return _with_last_of_begun(removable[:DELETIONS_PER_STEP], removable[DELETIONS_PER_STEP:], identities)


def extend_by_work(step: Sequence[Schedule], removable: Sequence[Schedule], ids: Container[str]) -> list[Schedule]:
    """Extend a first step such that it does not leave just one of several schedules that differ only in limits."""
    identities = {row.schedule_id: work_identity_of(row.spec) for row in removable if row.schedule_id in ids}
    step_ids = {row.schedule_id for row in step}
    return _with_last_of_begun(step, [row for row in removable if row.schedule_id not in step_ids], identities)


def _with_last_of_begun(
    step: Sequence[Schedule], rest: Sequence[Schedule], identities: Mapping[str, Hashable]
) -> list[Schedule]:
    left = defaultdict[Hashable, list[Schedule]](list)
    for row in rest:
        if row.schedule_id in identities:
            left[identities[row.schedule_id]].append(row)
    begun = dict.fromkeys(identities[row.schedule_id] for row in step if row.schedule_id in identities)
    return [*step, *(left[identity][0] for identity in begun if len(left[identity]) == 1)]


def identity_of(spec: ScheduleSpec, target: str | bytes) -> Hashable:
    """Return what a schedule runs, where and when. An upstream's name is left out, because it may change too.

    Args:
        target: its target's digest, or its work.
    """
    return spec.namespace, target, spec.pool, spec.timezone, None if type(spec.trigger) is After else spec.trigger


def work_identity_of(spec: ScheduleSpec) -> Hashable:
    """Return an identity that a change of limits keeps."""
    return identity_of(spec, work_of(default_target(spec)))
