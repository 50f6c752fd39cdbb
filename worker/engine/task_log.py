"""Writes a task's problems to the application's log, where its handlers and error trackers receive them."""

import logging
import sys
import traceback
from contextlib import suppress
from threading import Event
from typing import Final, NamedTuple

from fencepost.worker.task import Run

IN_TASK_PROCESS: Final = Event()
"""Set in an isolated process, where importing the application must not start another worker."""

_log = logging.getLogger("fencepost.tasks")


class AttemptName(NamedTuple):
    """The fields of `Run` that a log record names."""

    id: str
    attempt: int
    task: str
    job_id: str | None


Attempt = Run | AttemptName


def log_failure(run: Attempt, reason: str, detail: str, *, fault: BaseException | None = None, tail: str = "") -> bool:
    """Log a failed attempt; return False if that is left to the worker.

    The standard streams of an isolated process are the attempt's output, not the application's log. Without a handler
    that leads elsewhere, it only prints the traceback.
    """
    if IN_TASK_PROCESS.is_set() and not _has_external_handler():
        with suppress(BaseException):
            traceback.print_exception(fault)
        return False
    log(run, f"failed ({reason}): {detail}\n{tail}".rstrip(": \n"), fault=fault)
    return True


def log(run: Attempt, message: str, *, fault: BaseException | None = None, level: int = logging.ERROR) -> None:
    """Log a message about an attempt, ignoring any exception from the application's handlers and filters."""
    job = "" if run.job_id is None else f", job {run.job_id}"
    fields = {"task": run.task, "job_id": run.job_id, "run_id": run.id, "attempt": run.attempt}
    with suppress(BaseException):
        _log.log(
            level,
            f"task {run.task}%s, run %s, attempt %s: %s",  # error trackers group records by this template
            *(job, run.id, run.attempt, message),
            exc_info=None if fault is None else (type(fault), fault, fault.__traceback__),
            extra={f"fencepost_{name}": value for name, value in fields.items()},
        )


def _has_external_handler() -> bool:
    streams = (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)
    logger: logging.Logger | None = _log
    while logger is not None:
        for each in logger.handlers:
            is_console = isinstance(each, logging.StreamHandler) and each.stream is not None and each.stream in streams
            if not is_console and not isinstance(each, logging.NullHandler) and each.level <= logging.ERROR:
                return _log.isEnabledFor(logging.ERROR)
        logger = logger.parent if logger.propagate else None
    return False
