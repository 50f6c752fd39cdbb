"""Remembers which tasks workers have reported as `required=True` or `idempotent=False`.

These two settings only add caution, so one worker's report applies to every call in its pools and namespaces. No other
setting is taken from workers, because a worker may run older code.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from fencepost.runner.workers.contact import Contact
from fencepost.worker.task_policy import NOT_IDEMPOTENT

REQUIRED: Final = "required"
RETENTION_S: Final = 3_600.0
"""How long a report outlasts its worker. Only then is a version of the task that lacks the setting taken as current."""
REFRESH_S: Final = 60.0
MAX_REPORTS: Final = 100_000

IsReported: TypeAlias = Callable[[str, str, str, str], bool]
"""Takes a setting, a task, a pool and a namespace."""
_Scope: TypeAlias = tuple[frozenset[str] | None, frozenset[str] | None]


class ReportedSettings:
    """The served time of the latest report of each setting and task, by the pools and namespaces of its worker."""

    def __init__(self) -> None:
        self._reports: dict[tuple[str, str], dict[_Scope, float]] = {}

    def __bool__(self) -> bool:
        return bool(self._reports)

    def record(self, contact: Contact, previous: Contact | None) -> None:
        """Record a poll, unless it repeats its worker's previous one within the same `REFRESH_S`."""
        if previous is not None and previous.tasks is contact.tasks and _period(previous) == _period(contact):
            return
        for form in contact.tasks.values():
            for setting in {REQUIRED, NOT_IDEMPOTENT}.intersection(form.defaults or ()):
                scopes = self._reports.pop((setting, form.name), {})
                recent = {scope: at_s for scope, at_s in scopes.items() if contact.served_s - at_s < RETENTION_S}
                self._reports[setting, form.name] = recent | {(contact.pools, contact.namespaces): contact.served_s}
        while len(self._reports) > MAX_REPORTS:
            del self._reports[next(iter(self._reports))]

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
