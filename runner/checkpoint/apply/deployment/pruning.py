"""Which definitions an apply may prune, and the steps of a large one. Commands of cluster version 5 use this too."""

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Container, Hashable, Iterable, Sequence
from typing import Final

from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Pruning
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.checkpoint.tables.schedule_lists import Summary
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec

MAX_ROWS: Final = 1_050
"""The definitions that one command may apply and prune together."""
DELETIONS_PER_STEP: Final = 500
"""A larger apply first prunes in steps of this size, so that no old schedule runs beside a new one."""


def find_omitted(
    db: sqlite3.Connection, op: Apply, pruning: Pruning, kept_ids: Collection[str]
) -> tuple[list[Summary], list[Summary]]:
    """Return the omitted definitions that an apply prunes, and the omitted schedules of other sources."""
    reach = {(source, namespace) for source, each in pruning.namespaces.items() for namespace in each}
    set_name, prunable, others = op.origin.set_name if op.origin else None, list[Summary](), list[Summary]()
    for each in schedule_lists.summaries(db, sorted({namespace for _, namespace in reach}), kept_ids):
        if _is_prunable(each, pruning, set_name, reach):
            prunable.append(each)
        elif not each.is_rule:
            others.append(each)
    return prunable, others


def _is_prunable(
    row: Summary, pruning: Pruning, set_name: str | None, reach: Container[tuple[str | None, str]]
) -> bool:
    """Return whether an apply of this set deletes a stored definition that it omits."""
    if row.set_name != set_name:
        return False
    if row.is_rule and (pruning.rules == "none" or (pruning.rules == "namespace" and row.watches_cluster)):
        return False
    return pruning.any_source or (row.source, row.namespace) in reach


def upstreams_among(db: sqlite3.Connection, rows: Iterable[Summary]) -> set[FullName]:
    """Return the schedules that others run after, in the namespaces of these rows."""
    namespaces = {row.namespace for row in rows}
    return {(namespace, name) for namespace in namespaces for name in queries.dependants(db, namespace)}


def first_step(removable: Sequence[Schedule], new_digests: Container[str]) -> list[Schedule]:
    """Return what to prune first. It never leaves just one of several equal schedules, which would then be renamed."""
    step = removable[:DELETIONS_PER_STEP]
    rest = defaultdict[Hashable, list[Schedule]](list)
    for row in removable[DELETIONS_PER_STEP:]:
        if row.digest in new_digests:
            rest[identity_of(row.spec, row.digest)].append(row)
    begun = dict.fromkeys(identity_of(row.spec, row.digest) for row in step if row.digest in new_digests)
    return [*step, *(rest[identity][0] for identity in begun if len(rest[identity]) == 1)]


def identity_of(spec: ScheduleSpec, digest: str) -> Hashable:
    """Return what a schedule runs, where and when. An upstream's name is left out, because it may change too."""
    return spec.namespace, digest, spec.pool, spec.timezone, None if type(spec.trigger) is After else spec.trigger
