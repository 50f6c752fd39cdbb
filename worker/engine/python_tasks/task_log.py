"""Writes a task's problems to the application's log, where its handlers and error trackers receive them."""

import logging
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import Event
from typing import Final, NamedTuple, override

from fencepost.worker.task import Run
from fencepost.worker.task_logger import task_logger

IN_TASK_PROCESS: Final = Event()
"""Set in an isolated process, where importing the application must not start another worker."""
REPORTED_TO_TRACKER: Final = Event()
"""Set in an isolated process once its own error tracker has received the failure."""
_NOT_REPEATED: Final = "it may have had effects, and is not retried, because it is not idempotent"


class AttemptName(NamedTuple):
    """The fields of `Run` that a log record names."""

    id: str
    attempt: int
    task: str
    job_id: str | None


Attempt = Run | AttemptName


def describe_unrequested(
    reason: str, detail: str, *, idempotent: bool | None, is_cut_off: bool, is_excluded: bool
) -> tuple[str, str]:
    """Return the reason and detail to log for a failure that neither asked for a retry nor was a `PermanentError`.

    Args:
        is_excluded: `retry_on` does not list it.
    """
    if idempotent is False:
        detail = "; ".join(filter(None, (detail, _NOT_REPEATED)))
        if is_cut_off:
            return "interrupted", detail
    if is_cut_off:
        return reason, detail  # `retry_on` does not decide what follows
    return "permanent" if is_excluded else reason, detail


def log_failure(
    run: Attempt,
    reason: str,
    detail: str,
    *,
    fault: BaseException | None = None,
    tail: str = "",
    skip_trackers: bool = False,
) -> bool:
    """Log a failed attempt; return False if the worker must still write it to the application's log.

    The standard streams of an isolated process are the attempt's output, not that log.
    """
    message = f"failed ({reason}): {detail}\n{tail}".rstrip(": \n")
    if not IN_TASK_PROCESS.is_set() or _has_external_handler():
        log(run, message, fault=fault, skip_trackers=skip_trackers)
        return True
    if _has_error_tracker():  # only this process has the exception, and the scope of the task's hooks
        log(run, message, fault=fault)
        REPORTED_TO_TRACKER.set()
    else:
        with suppress(BaseException):
            traceback.print_exception(fault)
    return False


def log(
    run: Attempt,
    message: str,
    *,
    fault: BaseException | None = None,
    level: int = logging.ERROR,
    skip_trackers: bool = False,
) -> None:
    """Log a message about an attempt, ignoring any exception from the application's handlers and filters.

    Args:
        skip_trackers: pass the record only to handlers, because an error tracker has it already.
    """
    job = "" if run.job_id is None else f", job {run.job_id}"
    fields = {"task": run.task, "job_id": run.job_id, "run_id": run.id, "attempt": run.attempt}
    template = f"task {run.task}%s, run %s, attempt %s: %s"  # error trackers group records by it
    logger = _HandlersOnly(task_logger()) if skip_trackers else task_logger()
    with suppress(BaseException):
        logger.log(
            level,
            template,
            *(job, run.id, run.attempt, message),
            exc_info=None if fault is None else (type(fault), fault, fault.__traceback__),
            extra={f"fencepost_{name}": value for name, value in fields.items()},
        )


@contextmanager
def logging_cleanup_errors(run: Attempt) -> Iterator[None]:
    """Log an error of the block instead of raising it, which from a hook would interrupt a task that has succeeded."""
    try:
        yield
    except Exception as fault:  # noqa: BLE001 - a library's cleanup can raise anything
        log(run, "the cleanup after the task failed", fault=fault)


def _has_error_tracker() -> bool:
    """Return whether a library receives records without a handler, as Sentry does by replacing this method."""
    return logging.Logger.callHandlers.__module__ != "logging" and task_logger().isEnabledFor(logging.ERROR)


class _HandlersOnly(logging.Logger):
    """Stands in for a logger, without the method that error trackers replace."""

    def __init__(self, original: logging.Logger) -> None:
        super().__init__(original.name, original.getEffectiveLevel())
        self.filters = original.filters

    @override
    def callHandlers(self, record: logging.LogRecord) -> None:
        for handler in _handlers() or filter(None, [logging.lastResort]):
            if record.levelno >= handler.level:
                handler.handle(record)


def _handlers() -> list[logging.Handler]:
    """Return the handlers to which the records of tasks propagate."""
    handlers: list[logging.Handler] = []
    logger: logging.Logger | None = task_logger()
    while logger is not None:
        handlers += logger.handlers
        logger = logger.parent if logger.propagate else None
    return handlers


def _has_external_handler() -> bool:
    streams = (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)
    for each in _handlers():
        is_console = isinstance(each, logging.StreamHandler) and each.stream is not None and each.stream in streams
        if not is_console and not isinstance(each, logging.NullHandler) and each.level <= logging.ERROR:
            return task_logger().isEnabledFor(logging.ERROR)
    return False
