"""Lets a starting instance get its predecessor's ledger, and so its name, which an operator may have drained.

A running instance only borrows another's ledger, to adopt or prune it, and closes it when a start recalls it. Both
facts are shared locks on empty files, so they end with their process. Neither replaces the ledger's own lock.
"""

import asyncio
import fcntl
import os
from collections.abc import Awaitable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, TypeVar

RECALL_CHECK_S: Final = 0.2
RECALL_TIMEOUT_S: Final = 15.0
"""A starting instance's total wait for borrowers. Less than the 30 s that gunicorn gives a process to start."""
_BORROWED: Final = "borrowed.lock"
_RECALLED: Final = "recalled.lock"
_LAST_USED: Final = "last-used"

_T = TypeVar("_T")


def mark_borrowed(folder: Path) -> int:
    """Mark a ledger as borrowed until the returned descriptor is closed. Raises OSError."""
    (folder / _RECALLED).touch(0o600)  # the disk may be full by the time of a recall
    return _lock(folder / _BORROWED, fcntl.LOCK_SH, os.O_CREAT)


def is_borrowed(folder: Path) -> bool:
    return _is_locked(folder / _BORROWED)


@contextmanager
def recall(folder: Path) -> Iterator[None]:
    """Ask a ledger's borrower, if any, to close it."""
    with ExitStack() as held:
        with suppress(OSError):  # it was never borrowed
            held.callback(_unlock, _lock(folder / _RECALLED, fcntl.LOCK_SH))
        yield


async def run_until_recalled(folder: Path, work: Awaitable[_T]) -> _T | None:
    """Return the result of work on a borrowed ledger, or cancel it and return None once a start recalls the ledger."""
    loop, scope = asyncio.get_running_loop(), asyncio.timeout(None)
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        if _is_locked(folder / _RECALLED):
            scope.reschedule(loop.time())
        else:
            timer = loop.call_later(RECALL_CHECK_S, check)

    timer = loop.call_later(RECALL_CHECK_S, check)
    try:
        async with scope:
            return await work
    except TimeoutError:
        if not scope.expired():
            raise
        return None
    finally:
        timer.cancel()


def record_use(folder: Path, now_ms: int) -> None:
    """Record that an instance is running on this directory as its own, if the disk allows."""
    with suppress(OSError):
        (folder / _LAST_USED).touch(0o600)
        os.utime(folder / _LAST_USED, ns=(now_ms * 1_000_000,) * 2)


def read_last_use_ms(folder: Path) -> int | None:
    """Return the time of the last `record_use`. Releases before 0.5 record none."""
    try:
        return (folder / _LAST_USED).stat().st_mtime_ns // 1_000_000
    except OSError:
        return None


def _is_locked(path: Path) -> bool:
    try:
        _unlock(_lock(path, fcntl.LOCK_EX | fcntl.LOCK_NB))
    except OSError as fault:
        return isinstance(fault, BlockingIOError)
    return False


def _lock(path: Path, mode: int, flags: int = 0) -> int:
    descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC | flags, 0o600)
    try:
        fcntl.flock(descriptor, mode)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _unlock(descriptor: int) -> None:
    fcntl.flock(descriptor, fcntl.LOCK_UN)  # closing is not enough if the application has forked
    os.close(descriptor)
