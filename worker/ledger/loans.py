"""Lets a starting worker instance get its predecessor's ledger back from an instance that has borrowed it.

Instances that share a volume each have a ledger directory, which determines their name. A running instance *borrows*
the ledger of an exited one, to report its attempts or to prune it. If a restart found its ledger locked and took
another, it would get another name, and escape an operator's drain of the old one. It *recalls* the ledger instead.

"Borrowed" and "recalled" are shared locks on empty files, so a crash leaves neither behind. They are only signals: the
ledger's own lock keeps two processes from using it, so a missed signal can change a name but cannot repeat work.
"""

import asyncio
import fcntl
import os
from collections.abc import Awaitable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

RECALL_CHECK_S: Final = 0.2
RECALL_TIMEOUT_S: Final = 15.0
"""A starting instance's total wait for borrowers. Less than the 30 s that gunicorn gives a process to start."""
_NS_PER_MS: Final = 1_000_000
_BORROWED: Final = "borrowed.lock"
_RECALLED: Final = "recalled.lock"
_LAST_USED: Final = "last-used"


def mark_borrowed(folder: Path) -> int:
    """Mark a ledger as borrowed until the returned descriptor is closed. Raises OSError."""
    # Create the file that `recall` locks now, because the disk may be full by then.
    (folder / _RECALLED).touch(0o600)
    return _lock(folder / _BORROWED, fcntl.LOCK_SH, os.O_CREAT)


def is_borrowed(folder: Path) -> bool:
    """Return whether a borrower has the ledger, so that a start should wait for it instead of taking another."""
    return _is_locked(folder / _BORROWED)


@contextmanager
def recall(folder: Path) -> Iterator[None]:
    """Ask a ledger's borrower, if any, to close it. The request lasts for the block."""
    with ExitStack() as held:
        with suppress(OSError):  # it was never borrowed
            descriptor = _lock(folder / _RECALLED, fcntl.LOCK_SH)
            held.callback(_unlock, descriptor)
        yield


async def run_until_recalled[T](folder: Path, work: Awaitable[T]) -> T | None:
    """Return the result of work on a borrowed ledger, or cancel it and return None once the ledger is recalled.

    Cancelling is safe at any point: the next process recovers the ledger as it would after a crash.
    """
    loop = asyncio.get_running_loop()
    cancel_scope = asyncio.timeout(None)
    timer: asyncio.TimerHandle

    def cancel_if_recalled() -> None:
        nonlocal timer
        if _is_locked(folder / _RECALLED):
            cancel_scope.reschedule(loop.time())  # a deadline of "now" cancels the work
        else:
            timer = loop.call_later(RECALL_CHECK_S, cancel_if_recalled)

    timer = loop.call_later(RECALL_CHECK_S, cancel_if_recalled)
    try:
        async with cancel_scope:
            return await work
    except TimeoutError:
        if not cancel_scope.expired():
            raise  # the work's own timeout, not a recall
        return None
    finally:
        timer.cancel()


def record_use(folder: Path, now_ms: int) -> None:
    """Record that an instance is using this directory as its own, so that a restart prefers it and pruning keeps it.

    A failure is ignored, because it can only cost a restart its name.
    """
    marker = folder / _LAST_USED
    now_ns = now_ms * _NS_PER_MS
    with suppress(OSError):
        marker.touch(0o600)
        os.utime(marker, ns=(now_ns, now_ns))


def read_last_use_ms(folder: Path) -> int | None:
    """Return the time of the last `record_use`. Releases before 0.5 record none.

    None also covers a read error, which like a failed `record_use` can only cost a restart its name.
    """
    try:
        return (folder / _LAST_USED).stat().st_mtime_ns // _NS_PER_MS
    except OSError:
        return None


def _is_locked(path: Path) -> bool:
    """Return whether anyone holds a lock on a file. flock(2) has no query, so this briefly takes the lock itself."""
    try:
        descriptor = _lock(path, fcntl.LOCK_EX | fcntl.LOCK_NB)
        _unlock(descriptor)
    except BlockingIOError:
        return True
    except OSError:
        return False  # usually the file is missing, because the ledger was never borrowed
    return False


def _lock(path: Path, mode: int, flags: int = 0) -> int:
    """Open a file with these extra `flags`, lock it in a flock(2) `mode`, and return its descriptor. Raises OSError."""
    descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC | flags, 0o600)
    try:
        fcntl.flock(descriptor, mode)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _unlock(descriptor: int) -> None:
    # Closing is not enough: if the application has forked, the child's copy of the descriptor would keep the lock.
    fcntl.flock(descriptor, fcntl.LOCK_UN)
    os.close(descriptor)
