"""The system clock, log configuration and garbage collector settings of runners and workers."""

import gc
import select
import sys
import time
from typing import Final

import structlog

# Counts suspended time too where the system offers it, so that a host that slept knows that time has passed.
_BOOT_CLOCK: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

GC_THRESHOLD: Final = 100_000
"""Allocations between cycle collections. At Python's default of 700, a busy process spends a fifth of its time there."""


class SystemClock:
    """The real monotonic and wall clocks; implements each package's `Clock`."""

    def mono_s(self) -> float:
        """Return seconds since the host started, time spent suspended included."""
        return time.clock_gettime(_BOOT_CLOCK)

    def wall_ms(self) -> int:
        """Return milliseconds since the Unix epoch."""
        return time.time_ns() // 1_000_000


def log_to_stderr(*, never_block: bool = False, **fields: str) -> None:
    """Configure structlog to write JSON lines to standard error, adding the given fields to every event.

    With `never_block`, events are dropped while standard error is full.
    """
    structlog.configure(
        processors=[
            *([_drop_if_stderr_is_full] if never_block else []),
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="at"),
            structlog.processors.JSONRenderer(),
        ],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=True,
    )
    structlog.contextvars.bind_contextvars(**fields)


def _drop_if_stderr_is_full(_: object, __: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    """Discard a log event if writing it would block or fail, because the reader has stalled or exited."""
    poll = select.poll()
    poll.register(sys.stderr, select.POLLOUT)
    if [flags for _fd, flags in poll.poll(0)] != [select.POLLOUT]:
        raise structlog.DropEvent
    return event


def raise_gc_threshold() -> None:
    """Set the process's garbage collection threshold to `GC_THRESHOLD` allocations."""
    gc.set_threshold(GC_THRESHOLD)
