"""Remembers which tasks workers have reported with `required=True`, `idempotent=False` or a `pool`.

These settings only add caution, so one worker's report applies to every call in its pools and namespaces. No other
setting is taken from workers, because a worker may run older code.

A task's pool applies to work in the default pool. Only a worker that serves the default pool can report one, or it could
obtain jobs that its credential does not allow.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, TypeAlias

from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.workers.contact import Contact
from fencepost.worker.task_policy import NOT_IDEMPOTENT

REQUIRED: Final = "required"
RETENTION_S: Final = 3_600.0
"""How long a report outlasts its worker. Only then is a version of the task that lacks the setting taken as current."""
REFRESH_S: Final = 60.0
CURRENT_S: Final = 2 * REFRESH_S
"""An older report has no worker. If its pool does not exist it lapses then, so that correcting a mistake frees the work."""
MAX_REPORTS: Final = 100_000
_POOL: Final = "pool"


class TaskPool(NamedTuple):
    """The pool that a task declares."""

    name: str
    is_defined: bool


IsReported: TypeAlias = Callable[[str, str, str, str], bool]
"""Takes a setting, a task, a pool and a namespace."""
PoolOf: TypeAlias = Callable[[str | None, str, str], TaskPool | None]
"""Takes the task, pool and namespace of some work, and returns the pool to which it must move, if any."""
_Scope: TypeAlias = tuple[frozenset[str] | None, frozenset[str] | None]


class ReportedSettings:
    """The served time of the latest report of each setting and task, by the pools and namespaces of its worker.

    The report of a pool is stored by that pool instead.

    Attributes:
        pool_reports: how many reports of a pool were new.
        defined_pools: the cluster's pools, which each turn updates once there is such a report.
    """

    def __init__(self) -> None:
        self.pool_reports = 0
        self.defined_pools = frozenset[str]()
        self._reports: dict[tuple[str, str], dict[_Scope, float]] = {}

    def __bool__(self) -> bool:
        return bool(self._reports)

    def record(self, contact: Contact, previous: Contact | None) -> None:
        """Record a poll, unless it repeats its worker's previous one within the same `REFRESH_S`."""
        if previous is not None and previous.tasks is contact.tasks and _period(previous) == _period(contact):
            return
        serves_default = contact.pools is None or DEFAULT_POOL in contact.pools
        for form in contact.tasks.values():
            for setting in {REQUIRED, NOT_IDEMPOTENT}.intersection(form.defaults or ()):
                self._store(setting, form.name, (contact.pools, contact.namespaces), contact.served_s)
            if form.pool and form.pool != DEFAULT_POOL and serves_default:
                scope = frozenset({form.pool}), contact.namespaces
                self.pool_reports += self._store(_POOL, form.name, scope, contact.served_s)
        while len(self._reports) > MAX_REPORTS:
            del self._reports[next(iter(self._reports))]

    def _store(self, setting: str, task: str, scope: _Scope, served_s: float) -> bool:
        """Store a report, and return whether no current one has said the same."""
        scopes = self._reports.pop((setting, task), {})
        recent = {each: at_s for each, at_s in scopes.items() if served_s - at_s < RETENTION_S and each != scope}
        self._reports[setting, task] = recent | {scope: served_s}
        return scope not in scopes or served_s - scopes[scope] >= CURRENT_S

    def pools_at(self, served_s: float) -> PoolOf:
        """Return the lookup of the tasks' pools at this time. Where versions of a task differ, the latest report wins."""

        def pool_of(task: str | None, pool: str, namespace: str) -> TaskPool | None:
            scopes = self._reports.get((_POOL, task or "")) if pool == DEFAULT_POOL else None
            for (names, namespaces), at_s in reversed(scopes.items()) if scopes else ():
                assert names is not None, "a pool is stored as a set of one"
                (name,) = names
                is_defined = name in self.defined_pools
                is_held = served_s - at_s < (RETENTION_S if is_defined else CURRENT_S)
                if is_held and (namespaces is None or namespace in namespaces):
                    return TaskPool(name, is_defined)
            return None

        return pool_of

    def at(self, served_s: float) -> IsReported:
        """Return the test of whether a report holds at this time."""

        def is_reported(setting: str, task: str, pool: str, namespace: str) -> bool:
            return any(
                served_s - at_s < RETENTION_S
                and (pools is None or pool in pools)
                and (namespaces is None or namespace in namespaces)
                for (pools, namespaces), at_s in self._reports.get((setting, task), {}).items()
            )

        return is_reported


def _period(contact: Contact) -> tuple[float, _Scope]:
    return contact.served_s // REFRESH_S, (contact.pools, contact.namespaces)
