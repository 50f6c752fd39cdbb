"""The work that one attempt of a task has handed to executors, threads, processes and asyncio tasks."""

import asyncio
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, Final, NamedTuple

from fencepost.worker.engine import host

_MIN_PRUNE_AT: Final = 32
_MAX_NAMED: Final = 5
_UNKNOWN_START: Final = -1


class _Item(NamedTuple):
    name: str
    is_running: Callable[[], bool]
    background: bool
    delays_exit: bool = False


class Tracker:
    """Thread-safe set of unfinished work, filled by `instrumentation`.

    *Background* work is the kind that a successful task may leave running on purpose. It delays only an attempt that
    failed or was asked to stop, because a retry or a confirmed cancellation follows those.

    Attributes:
        package: the task's top-level package, which counts as application code even if it is installed.
        children: all unfinished asyncio tasks of the attempt, including those of libraries; True for those to cancel.
        is_closed: the attempt has an outcome, and later work is ignored.
    """

    __slots__ = ("_items", "_lock", "_prune_at", "children", "is_closed", "package")

    def __init__(self, package: str) -> None:
        self.package = package
        self.children: dict[asyncio.Task[Any], bool] = {}
        self.is_closed = False
        self._items: dict[object, _Item] = {}
        self._lock = threading.RLock()  # a finalizer may start work while the lock is held
        self._prune_at = _MIN_PRUNE_AT

    def add_future(self, future: Future[Any] | asyncio.Future[Any], name: str, *, background: bool = False) -> None:
        """Track a future until it is done."""
        self._add(future, _Item(name, lambda: not future.done(), background, delays_exit=not background))
        future.add_done_callback(self._discard)

    def add_task(self, task: asyncio.Task[Any], name: str, *, tracked: bool) -> None:
        """Record a child asyncio task; if `tracked`, it is background work that `cancel_tasks` cancels."""
        self.children[task] = tracked
        task.add_done_callback(lambda done: self.children.pop(done, None))
        if tracked:
            self.add_future(task, f"asyncio task {name}", background=True)

    def add_thread(self, thread: threading.Thread) -> None:
        """Track a started thread as background work."""
        self._add(
            id(thread), _Item(f"thread {thread.name}", thread.is_alive, background=True, delays_exit=not thread.daemon)
        )

    def add_pool_job(self, is_running: Callable[[], bool]) -> None:
        """Track a job of a `multiprocessing` pool as background work."""
        self._add(is_running, _Item("multiprocessing pool job", is_running, background=True))

    def add_process(self, pid: int, *, background: bool, delays_exit: bool = False) -> None:
        """Track a process through /proc, which leaves its exit status to whoever started it."""
        found = host.read_process(pid)
        key = (pid, _UNKNOWN_START) if found is None else found.key
        self._add(key, _Item(f"process {pid}", partial(_may_be_alive, key), background, delays_exit))

    def add_descendants(self, pid: int | None = None) -> None:
        """Track the descendants of one tracked process, or of all, before the task kills a shell and orphans them."""
        with self._lock:
            self._prune()
            roots = [key for key in self._items.copy() if isinstance(key, tuple) and pid in {None, key[0]}]
        for root in roots:
            for each in host.descendants(root):
                self.add_process(each.pid, background=True)

    def cancel_tasks(self) -> None:
        """Cancel each tracked asyncio task once. Call this from the event loop's thread."""
        for task, cancellable in self.children.copy().items():
            if cancellable:
                self.children[task] = False
                task.cancel()

    def delays_exit(self) -> bool:
        """Return whether work that the interpreter awaits at exit is running: a job, non-daemon thread or process."""
        with self._lock:
            self._prune()
            return any(each.delays_exit for each in self._items.values())

    def close_if_idle(self, *, ignore_background: bool) -> str:
        """Close the tracker unless the attempt must keep waiting. Return the names of the work still running.

        The lock prevents tracked work from starting more work and finishing unseen during the scan.
        """
        with self._lock:
            if not self._items:
                self.is_closed = True
                return ""
            self._prune()
            running = list(self._items.values())
            if all(ignore_background and each.background for each in running):
                self.is_closed = True
                self._items.clear()
        more = f" and {len(running) - _MAX_NAMED} more" if len(running) > _MAX_NAMED else ""
        return ", ".join(each.name for each in running[:_MAX_NAMED]) + more

    def _add(self, key: object, item: _Item) -> None:
        """Track an item unless the tracker is closed, occasionally pruning finished ones."""
        with self._lock:
            if not self.is_closed:
                self._items[key] = item
                if len(self._items) >= self._prune_at:
                    self._prune()

    def _discard(self, key: object) -> None:
        """Stop tracking the item with this key, if any."""
        with self._lock:
            self._items.pop(key, None)

    def _prune(self) -> None:
        """Drop finished items and set the size at which to prune again."""
        for key, item in self._items.copy().items():
            if not item.is_running():
                self._items.pop(key, None)
        self._prune_at = max(_MIN_PRUNE_AT, 2 * len(self._items))


def _may_be_alive(key: host.Key) -> bool:
    """Return whether a process may be running. Unlike in `host.is_alive`, an unreadable /proc entry counts."""
    pid, started = key
    found = host.read_process(pid)
    if found is None:
        return os.access(f"/proc/{pid}", os.F_OK)
    return found.alive and started in {found.started_ticks, _UNKNOWN_START}
