"""Keeps a forked child, such as a `multiprocessing` worker, from acting as the worker process.

A child inherits the signal wakeup descriptor, so a SIGTERM sent to it would shut down its parent. It also inherits the
ledger lock and the keeper sockets, whose closing is how other processes learn that the worker has exited.
"""

import os
import signal
import threading
from collections.abc import Callable
from typing import Any, Final
from weakref import WeakKeyDictionary

from fencepost.worker.engine.python_tasks.task_log import IN_TASK_PROCESS
from fencepost.worker.task import CURRENT_RUN, CURRENT_TRACKER

_DEFAULT_HANDLERS: Final[dict[int, Any]] = {signal.SIGTERM: signal.SIG_DFL, signal.SIGINT: signal.default_int_handler}

_resources: Final = WeakKeyDictionary[Any, Callable[[Any], object]]()
_conditions: Final[list[Callable[[], bool]]] = []
_forking: Final = threading.local()


def close_in_children[T](resource: T, close: Callable[[T], object]) -> None:
    """Call `close(resource)` in every child that is forked while the resource exists."""
    _resources[resource] = close


def reset_signals_in_children(when: Callable[[], bool] = lambda: True) -> None:
    """Restore default SIGTERM and SIGINT handling in a child if `when()` is true in the thread that forks it."""
    _conditions.append(when)


def _before_fork() -> None:
    """Block SIGTERM and SIGINT and save the old mask, if the child is to reset their handlers.

    Otherwise the parent could signal the child before the reset.
    """
    resets = any(when() for when in _conditions)
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _DEFAULT_HANDLERS) if resets else None


def _unblock_signals() -> None:
    """Restore the signal mask that this thread saved before forking, if any."""
    mask = vars(_forking).pop("mask", None)
    if mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _reset_after_fork() -> None:
    """After a fork, drop the worker's tracker, run, signal handlers and registered resources."""
    CURRENT_TRACKER.set(None)  # another thread may have held the tracker's lock
    if CURRENT_RUN.get() is not None and not IN_TASK_PROCESS.is_set():
        CURRENT_RUN.set(None)  # a pool's process serves later attempts too
    if getattr(_forking, "mask", None) is not None:
        _conditions.clear()  # handlers that the child installs are its own
        signal.set_wakeup_fd(-1)
        for number, default in _DEFAULT_HANDLERS.items():
            if callable(signal.getsignal(number)):
                signal.signal(number, default)
    while _resources:
        resource, close = _resources.popitem()
        close(resource)
    _unblock_signals()


os.register_at_fork(before=_before_fork, after_in_parent=_unblock_signals, after_in_child=_reset_after_fork)
