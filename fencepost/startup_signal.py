"""Remembers a SIGTERM that arrives while a worker starts. It imports nothing slow, so that it can be installed early.

Without a handler, the signal would kill the worker before it adopts its jobs, and PID 1 would not receive it at all.
"""

import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_received_mono_s: Final[list[float]] = []


def remember_sigterm() -> None:
    """Record the first SIGTERM, and ignore any other. Does nothing on Windows or outside the main thread.

    A parent may have blocked the signal, so that one sent during the interpreter's startup is delivered now.
    """
    if sys.platform != "win32" and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, record_sigterm)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


@contextmanager
def remembering_sigterm() -> Iterator[None]:
    """Call `remember_sigterm`, and restore the previous handler if the block fails."""
    previous = signal.getsignal(signal.SIGTERM)
    remember_sigterm()
    try:
        yield
    except BaseException:
        if signal.getsignal(signal.SIGTERM) is record_sigterm:
            signal.signal(signal.SIGTERM, previous)
        raise


def seconds_since_sigterm() -> float | None:
    """Return the age of the remembered signal, or None if there was none."""
    return time.monotonic() - _received_mono_s[0] if _received_mono_s else None


def record_sigterm(*_: object) -> None:
    """Remember a SIGTERM, or another reason to stop, unless one came earlier."""
    if not _received_mono_s:
        _received_mono_s.append(time.monotonic())
