"""An event loop without I/O, and helpers for running and closing loops beside the application's own."""

import asyncio
import atexit
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from typing import Final

_closers: Final[dict[weakref.ref[object], Callable[[], None]]] = {}
_BLOCKS_LOOP: Final = ContextVar("fencepost_blocks_loop", default=False)


class VirtualLoop(asyncio.BaseEventLoop):
    """Skips to its next timer instead of waiting. It opens no socket pair, so no other thread can wake it."""

    def __init__(self) -> None:
        super().__init__()
        self._now_s = 0.0
        self._selector = self  # `BaseEventLoop` waits by calling its `select`
        self.set_debug(False)

    def time(self) -> float:
        return self._now_s

    def select(self, timeout_s: float | None) -> None:
        assert timeout_s is not None, "deadlock: all tasks are blocked and no timer is pending"
        self._now_s += timeout_s

    def _process_events(self, _events: None) -> None:
        """Do nothing: there are no I/O events."""

    def _write_to_self(self) -> None:
        """Do nothing: the loop never sleeps."""


def outside_event_loop[T](function: Callable[[], T]) -> T:
    """Call a function that may run an event loop: in this thread, or in another one if this thread already runs one."""
    if not _is_in_event_loop():
        return function()
    context = copy_context()
    context.run(_BLOCKS_LOOP.set, True)  # noqa: FBT003 - positional only
    with ThreadPoolExecutor(1, "fencepost-testing") as thread:
        return thread.submit(context.run, function).result()


def may_wait_for_a_loop() -> bool:
    """Return whether this thread runs no event loop, and none is blocked until it returns."""
    return not (_is_in_event_loop() or _BLOCKS_LOOP.get())


def close_after(owner: object, close: Callable[[], None]) -> None:
    """Call `close` at exit, or in the first call of this function after `owner` is collected.

    Closing a loop runs it, possibly in a thread. A finalizer could do so while the interrupted code holds a lock.
    """
    for each in list(_closers):
        if each() is None and (earlier := _closers.pop(each, None)) is not None:
            outside_event_loop(earlier)
    _closers[weakref.ref(owner)] = close


@atexit.register
def _close_all() -> None:
    while _closers:
        _closers.popitem()[1]()


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
