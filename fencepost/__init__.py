"""A highly available job scheduler for work that must not run twice.

Applications register functions with `task`, run them with `serving` and schedule them with `Client` or `AsyncClient`.
Only the names in `__all__` and those of `fencepost.testing` are public.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from fencepost.client.application.errors import (
    BatchError,
    ClientError,
    ConfigError,
    Conflict,
    JobUnsuccessful,
    NotDone,
    NotFound,
    OutcomeUnknown,
    QuotaExceeded,
    Refused,
    ResultUnavailable,
    Unavailable,
    WaitTimeout,
)
from fencepost.worker.task import PermanentError, Run, around_task, current_run, detached, lifespan, process_setup, task
from fencepost.worker.task_policy import RetryLater

if TYPE_CHECKING:
    from fencepost import testing as testing  # not in `__all__`, which `import *` would load
    from fencepost.client.application.asynchronous import AsyncClient, AsyncJob
    from fencepost.client.application.blocking import Client, Job
    from fencepost.client.application.declared_schedules import schedule
    from fencepost.client.application.results import (
        ApplyResult,
        BackfillResult,
        BulkItem,
        BulkResult,
        DeleteResult,
        JobChange,
        JobStatus,
        PauseResult,
        PendingDecision,
        ResolvePeriodResult,
        ResolveRangeResult,
        ResolveResult,
        RunChange,
        RunStatus,
        RunSummary,
        ScheduleStatus,
        TriggerResult,
    )
    from fencepost.client.application.retries import new_key
    from fencepost.client.application.schedule_options import ScheduleOptions
    from fencepost.client.application.submissions import NewJob
    from fencepost.client.application.task_call import TaskCall, call
    from fencepost.process.worker.serving import serving

__all__ = [
    "ApplyResult",
    "AsyncClient",
    "AsyncJob",
    "BackfillResult",
    "BatchError",
    "BulkItem",
    "BulkResult",
    "Client",
    "ClientError",
    "ConfigError",
    "Conflict",
    "DeleteResult",
    "Job",
    "JobChange",
    "JobStatus",
    "JobUnsuccessful",
    "NewJob",
    "NotDone",
    "NotFound",
    "OutcomeUnknown",
    "PauseResult",
    "PendingDecision",
    "PermanentError",
    "QuotaExceeded",
    "Refused",
    "ResolvePeriodResult",
    "ResolveRangeResult",
    "ResolveResult",
    "ResultUnavailable",
    "RetryLater",
    "Run",
    "RunChange",
    "RunStatus",
    "RunSummary",
    "ScheduleOptions",
    "ScheduleStatus",
    "TaskCall",
    "TriggerResult",
    "Unavailable",
    "WaitTimeout",
    "around_task",
    "call",
    "current_run",
    "detached",
    "lifespan",
    "new_key",
    "process_setup",
    "schedule",
    "serving",
    "task",
]

_CLIENT_MODULES = {
    "AsyncClient": "asynchronous",
    "AsyncJob": "asynchronous",
    "Client": "blocking",
    "Job": "blocking",
    "NewJob": "submissions",
    "ScheduleOptions": "schedule_options",
    "TaskCall": "task_call",
    "call": "task_call",
    "new_key": "retries",
    "schedule": "declared_schedules",
}
"""The other names that load on first use are in `results`."""


def _load(name: str) -> object:
    """Import the clients and the worker on first use."""
    if name == "testing":
        return import_module("fencepost.testing")
    if name == "serving":
        from fencepost.process.worker.serving import serving  # noqa: PLC0415 - a program that only names its tasks loads no worker

        return serving
    if name in __all__:
        return getattr(import_module(f"fencepost.client.application.{_CLIENT_MODULES.get(name, 'results')}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    """List the names that load on first use too, for `help` and completion."""
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would take any misspelled name to exist
    __getattr__ = _load
