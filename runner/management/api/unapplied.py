"""Finds the schedules that workers' code declares, and that nobody has ever applied."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice

from fencepost.models.conditions import UnappliedForm
from fencepost.models.wording import MAX_NAMED
from fencepost.runner.checkpoint.tables import schedule_lists
from fencepost.runner.management.api.ports import Contact
from fencepost.runner.schedule_spec import FullName
from fencepost.runner.workers.registry import credential_of
from fencepost.worker.protocol.declarations import MAX_CHECKED, Declarations


def unapplied_forms(db: sqlite3.Connection, connected: Iterable[Contact]) -> Iterator[UnappliedForm]:
    """Yield each namespace that lacks declared schedules.

    A name that was renamed or deleted has been applied. A worker that still declares it merely runs older code.
    """
    modules_by_name = dict(islice(_rolled_out(connected), MAX_CHECKED))
    missing = defaultdict[str, list[str]](list)
    for namespace, name in sorted(schedule_lists.never_used(db, modules_by_name)):
        missing[namespace].append(name)
    for namespace, names in missing.items():
        yield UnappliedForm(namespace, len(names), names[:MAX_NAMED], [*modules_by_name[namespace, names[0]]])


def _rolled_out(connected: Iterable[Contact]) -> Iterator[tuple[FullName, tuple[str, ...]]]:
    """Yield the names that all workers of a credential declare, each with its modules.

    While those workers disagree, a deployment is under way, and its apply may be its last step.
    """
    versions = defaultdict[tuple[str, frozenset[str] | None], set[Declarations]](set)
    for worker in connected:
        versions[credential_of(worker.name), worker.namespaces].add(worker.declared)
    # A thousand hosts with a credential each usually run the same code.
    distinct = dict.fromkeys((frozenset(each), namespaces) for (_, namespaces), each in versions.items())
    for declarations, namespaces in distinct:
        modules = max(each.modules for each in declarations)
        for schedule in sorted(set.intersection(*(set(each.schedules) for each in declarations))):
            namespace, _, name = schedule.partition("/")
            if namespaces is None or namespace in namespaces:
                yield (namespace, name), modules
