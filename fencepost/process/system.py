"""The system clock, log configuration and garbage collector settings of runners and workers."""

import atexit
import gc
import logging
import os
import time
from typing import Final, TextIO, cast

import structlog

from fencepost.process.log_writer import LogWriter, describe_loss

JSON_LINE: Final[tuple[structlog.typing.Processor, ...]] = (
    structlog.processors.add_log_level,
    structlog.processors.TimeStamper(fmt="iso", utc=True, key="at"),
    structlog.processors.JSONRenderer(),
)

# On Linux, CLOCK_MONOTONIC stops while the host is suspended. A worker that measured a launch permit's age with it
# could wake up and start work that an operator has since attested as stopped. CLOCK_BOOTTIME keeps counting.
_BOOT_CLOCK: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

GC_THRESHOLD: Final = 100_000
"""Allocations between cycle collections. At Python's default of 700, a busy process spends a fifth of its time there."""


class SystemClock:
    """The real monotonic and wall clocks; implements each package's `Clock`."""

    def mono_s(self) -> float:
        """Return seconds since boot, including time spent suspended. Setting the date does not affect it."""
        return time.clock_gettime(_BOOT_CLOCK)

    def wall_ms(self) -> int:
        """Return milliseconds since the Unix epoch. This clock can step either way, so use `mono_s` for timeouts."""
        return time.time_ns() // 1_000_000


def log_to_stderr(**fields: str) -> None:
    """Configure structlog to write JSON lines to standard error, adding the given fields to every event.

    This is for a process that imports no application. A worker uses `worker_logging`.
    """
    structlog.configure(
        processors=[structlog.contextvars.merge_contextvars, *JSON_LINE],
        logger_factory=structlog.WriteLoggerFactory(open_stderr_log()),
        cache_logger_on_first_use=True,
    )
    structlog.contextvars.bind_contextvars(**fields)


def open_stderr_log() -> TextIO:
    """Return standard error as a file that never blocks or raises (see `LogWriter`). `logging` falls back to it too."""
    _writer.start()  # now, or a task that logs first would own the thread
    if isinstance(logging.lastResort, logging.StreamHandler):  # used by libraries, unless a task module sets up logging
        logging.lastResort = logging.StreamHandler(_Stderr())
        logging.lastResort.setLevel(logging.WARNING)
    return cast("TextIO", _Stderr())


def flush_log() -> None:
    """Give the reader a moment to take the remaining lines. Call it before `os._exit` or `exec`."""
    _writer.wait_until_written()


def dropped_log_lines() -> int:
    """Return how many log lines could not be written, for the metric `fencepost_log_lines_dropped`."""
    return _writer.dropped


class _Stderr:
    """The part of a text file that loggers use."""

    def write(self, text: str) -> None:
        """Queue the text for the writer's thread, so that a full pipe cannot stall the caller."""
        _writer.write(text)

    def flush(self) -> None:
        """Do nothing, because loggers call this after every line."""


_writer: Final = LogWriter(2, describe_loss)
atexit.register(flush_log)
os.register_at_fork(after_in_child=_writer.reset)


def raise_gc_threshold() -> None:
    """Set the process's garbage collection threshold to `GC_THRESHOLD` allocations."""
    gc.set_threshold(GC_THRESHOLD)
