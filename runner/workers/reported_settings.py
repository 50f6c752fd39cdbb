"""Remembers which tasks workers have reported with `required=True`, `idempotent=False` or a `pool`.

These settings only add caution, so one worker's report applies to every call in its pools and namespaces. No other
setting is taken from workers, because a worker may run older code.

A task's pool applies to work in the default pool. Only a worker that serves the default pool can report one, or it could
obtain jobs that its credential does not allow.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.checkpoint.ops.task_setting_ops import StoreTaskSettings, TaskSetting
from fencepost.runner.workers.contact import Contact
from fencepost.worker.task_policy import NOT_IDEMPOTENT

REQUIRED: Final = "required"
RETENTION_S: Final = 3_600.0
"""How long a report outlasts its worker. Only then is a version of the task that lacks the setting taken as current."""
REFRESH_S: Final = 60.0
CURRENT_S: Final = 2 * REFRESH_S
"""An older report has no worker. If its pool does not exist it lapses then, so that correcting a mistake frees the work."""
MAX_REPORTS: Final = 50_000
"""A new owner reads them all at once."""
MAX_WRITTEN: Final = 50
"""Reports per turn. Each can name a hundred pools."""
_POOL: Final = "pool"


class TaskPool(NamedTuple):
    """The pool that a task declares."""

    name: str
    is_defined: bool


IsReported: TypeAlias = Callable[[str, str, str, str], bool]
"""Takes a setting, a task, a pool and a namespace."""
PoolOf: TypeAlias = Callable[[str | None, str, str], TaskPool | None]
"""Takes the task, pool and namespace of some work, and returns the pool to which it must move, if any."""


class ReportedSettings:
    """The served time of the latest report of each setting.

    The checkpoint has the settings without those times, so that only a new or lapsed one needs a write.

    Attributes:
        pool_reports: how many reports of a pool were new.
        defined_pools: the cluster's pools, which each turn updates once there is such a report.
    """

    def __init__(self) -> None:
        self.pool_reports = 0
        self.defined_pools = frozenset[str]()
        self._reported_s = OrderedDict[TaskSetting, float]()  # the oldest first, as in `_by_task`
        self._by_task: dict[tuple[str, str], dict[TaskSetting, None]] = {}
        self._unstored: dict[TaskSetting, None] = {}  # either here or in the checkpoint, but not in both
        self._forget_s = 0.0

    def __bool__(self) -> bool:
        return bool(self._reported_s)

    def inherit(self, stored: Iterable[TaskSetting], defined_pools: Iterable[str]) -> None:
        """Begin an epoch. Its workers may all have older code, so the stored settings count as just reported."""
        self.defined_pools = frozenset(defined_pools)
        for report in stored:
            self._refresh(report, 0.0)
        self._unstored.clear()

    def record(self, contact: Contact, previous: Contact | None) -> None:
        """Record a poll, unless it repeats its worker's previous one within the same `REFRESH_S`."""
        if previous is not None and previous.tasks is contact.tasks and _period(previous) == _period(contact):
            return
        pools, namespaces = _sorted(contact.pools), _sorted(contact.namespaces)
        for form in contact.tasks.values():
            for setting in (REQUIRED, NOT_IDEMPOTENT):
                if setting in (form.defaults or ()):
                    self._refresh(TaskSetting(setting, form.name, pools, namespaces), contact.served_s)
            if form.pool and form.pool != DEFAULT_POOL and _includes(pools, DEFAULT_POOL):
                self._refresh(TaskSetting(_POOL, form.name, (form.pool,), namespaces), contact.served_s)
        while len(self._reported_s) > MAX_REPORTS:
            self._forget(next(iter(self._reported_s)))

    def forget_lapsed(self, served_s: float) -> None:
        """Forget the reports that no longer hold, at most once per `REFRESH_S`."""
        if served_s >= self._forget_s:
            self._forget_s = served_s + REFRESH_S
            for report in [each for each in self._reported_s if not self._holds(each, served_s)]:
                self._forget(report)

    def next_write(self) -> StoreTaskSettings | None:
        """Return the operation that brings the checkpoint up to date, or a part of it."""
        if not (reports := list(islice(self._unstored, MAX_WRITTEN))):
            return None
        added = tuple(each for each in reports if each in self._reported_s)
        return StoreTaskSettings(added, tuple(each for each in reports if each not in self._reported_s))

    def record_write(self, op: StoreTaskSettings) -> None:
        for report in (*op.added, *op.removed):
            self._toggle_unstored(report)

    def pools_at(self, served_s: float) -> PoolOf:
        """Return the lookup of the tasks' pools at this time. Where versions of a task differ, the latest report wins."""

        def pool_of(task: str | None, pool: str, namespace: str) -> TaskPool | None:
            reports = self._by_task.get((_POOL, task or "")) if pool == DEFAULT_POOL else None
            for report in reversed(reports or ()):
                if self._holds(report, served_s) and _includes(report.namespaces, namespace):
                    return self._pool_in(report)
            return None

        return pool_of

    def at(self, served_s: float) -> IsReported:
        """Return the test of whether a report holds at this time."""

        def is_reported(setting: str, task: str, pool: str, namespace: str) -> bool:
            return any(
                self._holds(each, served_s) and _includes(each.pools, pool) and _includes(each.namespaces, namespace)
                for each in self._by_task.get((setting, task), ())
            )

        return is_reported

    def _holds(self, report: TaskSetting, served_s: float) -> bool:
        lacks_pool = report.setting == _POOL and not self._pool_in(report).is_defined
        return served_s - self._reported_s[report] < (CURRENT_S if lacks_pool else RETENTION_S)

    def _pool_in(self, report: TaskSetting) -> TaskPool:
        assert report.pools is not None, "the report of a pool names it"
        return TaskPool(report.pools[0], report.pools[0] in self.defined_pools)

    def _refresh(self, report: TaskSetting, served_s: float) -> None:
        before_s = self._reported_s.pop(report, None)
        self._reported_s[report] = served_s
        of_task = self._by_task.setdefault((report.setting, report.task), {})
        of_task[report] = of_task.pop(report, None)
        if before_s is None:
            self._toggle_unstored(report)
        if report.setting == _POOL and (before_s is None or served_s - before_s >= CURRENT_S):
            self.pool_reports += 1

    def _forget(self, report: TaskSetting) -> None:
        key = report.setting, report.task
        del self._reported_s[report], self._by_task[key][report]
        if not self._by_task[key]:
            del self._by_task[key]
        self._toggle_unstored(report)

    def _toggle_unstored(self, report: TaskSetting) -> None:
        """Note that either the memory or the checkpoint has gained or lost a report. A write may be in flight."""
        if report in self._unstored:
            del self._unstored[report]
        else:
            self._unstored[report] = None


def _includes(names: tuple[str, ...] | None, name: str) -> bool:
    return names is None or name in names


def _sorted(names: frozenset[str] | None) -> tuple[str, ...] | None:
    return None if names is None else tuple(sorted(names))


def _period(contact: Contact) -> Hashable:
    return contact.served_s // REFRESH_S, contact.pools, contact.namespaces
