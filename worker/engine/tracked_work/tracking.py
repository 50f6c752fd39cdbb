"""The work that one attempt of a task has handed to executors, threads, processes and asyncio tasks."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from fencepost.worker.task import EXITING_HOOKS

if TYPE_CHECKING:
    from fencepost.worker.engine.tracked_process import ProcessHandle
    from fencepost.worker.engine.tracked_work.subprocess_exits import Start, SubprocessExits

_MIN_PRUNE_AT: Final = 32
_MAX_NAMED: Final = 5


@dataclass(slots=True)
class _Item:
    """Tracked work. `has_failed` is called after it finishes, and is also true if it was cancelled or never started."""

    name: str
    is_running: Callable[[], bool]
    has_failed: Callable[[], bool]
    is_background: Callable[[], bool]
    delays_exit: bool = False
    is_process: bool = False
    in_flight: bool = False
    thread_id: int | None = None


class Tracker:
    """Thread-safe set of unfinished work, filled by `instrumentation`.

    *Background* work is the kind that a successful task may leave running on purpose. It delays only an attempt that
    failed or was asked to stop, because a retry or a confirmed cancellation follows those.

    Work is *in flight* if it was running when a stop request reached the task, or when the task then raised. The task's
    exception says nothing about such work.

    Attributes:
        package: the task's top-level package, which counts as application code even if it is installed.
        children: all unfinished asyncio tasks of the attempt, including those of libraries; True for those to cancel.
        exits: how its subprocesses exited; only for an in-process task of a worker.
        is_closed: the attempt has an outcome, and later work is ignored.
        has_had_work: something was tracked, even if it has finished.
        threads: the IDs of the threads that are running the function or one of its jobs.
    """

    __slots__ = (
        *("_completed", "_items", "_lock", "_marks_new_work", "_prune_at"),
        *("children", "exits", "has_had_work", "is_closed", "package", "threads"),
    )

    def __init__(self, package: str, exits: SubprocessExits | None = None) -> None:
        self.package = package
        self.exits = exits
        self.children: dict[asyncio.Task[Any], bool] = {}
        self.is_closed = self.has_had_work = self._marks_new_work = False
        self.threads: set[int] = set()
        self._items: dict[object, _Item] = {}
        self._completed = ""
        self._lock = threading.RLock()  # a finalizer may start work while the lock is held
        self._prune_at = _MIN_PRUNE_AT

    def add_future(self, future: Future[Any] | asyncio.Future[Any], name: str, *, background: bool = False) -> None:
        """Track the work's own future until it is done. One that only wraps it can be cancelled while the work runs."""
        has_failed = partial(_has_failed, future)
        self._add(
            future, _Item(name, lambda: not future.done(), has_failed, lambda: background, delays_exit=not background)
        )
        future.add_done_callback(self._finish)

    def add_task(self, task: asyncio.Task[Any], name: str, *, tracked: bool) -> None:
        """Record a child asyncio task; if `tracked`, it is background work that `cancel_tasks` cancels."""
        self.children[task] = tracked
        task.add_done_callback(lambda done: self.children.pop(done, None))
        if tracked:
            self.add_future(task, f"asyncio task {name}", background=True)

    def add_thread(self, thread: threading.Thread, has_failed: Callable[[], bool]) -> None:
        """Track a started thread as background work."""
        item = _Item(f"thread {thread.name}", thread.is_alive, has_failed, is_background=lambda: True)
        item.delays_exit, item.thread_id = not thread.daemon, thread.ident
        self._add(id(thread), item)

    def add_pool_job(self, is_running: Callable[[], bool], has_failed: Callable[[], bool]) -> None:
        """Track a job of a `multiprocessing` pool as background work."""
        self._add(is_running, _Item("multiprocessing pool job", is_running, has_failed, is_background=lambda: True))

    def add_process(
        self, pid: int, handle: ProcessHandle, *, is_background: Callable[[], bool], delays_exit: bool = False
    ) -> None:
        """Track a process that the task started. `is_background` is called each time that the attempt could finish."""
        from fencepost.worker.engine.tracked_process import TrackedProcess  # noqa: PLC0415 - only for Unix

        process = TrackedProcess(pid, handle)
        item = _Item(
            f"process {pid}", process.is_running, process.has_failed, is_background, delays_exit, is_process=True
        )
        self._add(process, item)

    def starting_process(self) -> AbstractContextManager[Start | None]:
        """Return the context in which to start a process and call `watch_exit`, which needs its value."""
        return nullcontext() if self.exits is None else self.exits.starting()

    def watch_exit(self, pid: int, handle: ProcessHandle, start: Start | None) -> None:
        """Report a process's exit to `exits`, whether or not it is tracked."""
        from fencepost.worker.engine.tracked_process import TrackedProcess  # noqa: PLC0415 - only for Unix

        if self.exits is not None and start is not None:
            self.exits.watch(TrackedProcess(pid, handle), start)

    def before_signal(self, pid: int, *, orphans: bool) -> None:
        """Note that the task is about to signal a process, or unless `orphans`, a group. See `add_descendants`."""
        self.add_descendants(pid, orphans=orphans)
        if self.exits is not None:
            self.exits.ignore(pid if orphans else -pid)

    def add_descendants(self, pid: int | None = None, *, orphans: bool = False) -> None:
        """Track the descendants of one tracked process, or of all, before the task kills a shell and orphans them.

        Args:
            orphans: only that process is about to be signalled, so its exit status will not cover them.
        """
        from fencepost.worker.engine.tracked_process import TrackedProcess  # noqa: PLC0415 - only for Unix

        with self._lock:
            self._prune()
            tracked = {key: item for key, item in self._items.copy().items() if isinstance(key, TrackedProcess)}
        known = {each.key: each for each in tracked}
        for root in (each for each in tracked if pid in {None, each.key[0]}):
            for each in root.descendants():
                if each.key not in known:
                    process = known[each.key] = TrackedProcess(each.pid, ancestor=root)
                    item = _Item(
                        f"process {each.pid}", process.is_running, process.has_failed, is_background=lambda: True
                    )
                    item.in_flight = tracked[root].in_flight
                    self._add(process, item)
                if orphans:
                    known[each.key].ancestor = None

    def mark_in_flight(self, *, and_new_work: bool | None = None) -> None:
        """Mark the running work as in flight.

        Args:
            and_new_work: whether to mark work that starts from now on, except that of exiting hooks; None for no change.
        """
        with self._lock:
            self._prune()
            for each in self._items.copy().values():
                each.in_flight = True
            if and_new_work is not None:
                self._marks_new_work = and_new_work

    def is_work_in_flight(self) -> bool:
        """Return whether work that was marked as in flight is still running."""
        with self._lock:
            self._prune()
            return any(each.in_flight for each in self._items.copy().values())

    def possibly_completed(self) -> str:
        """Name work that was in flight and has not been seen to fail, give up or never start; empty if there is none."""
        with self._lock:
            self._prune()
            return self._completed or next((each.name for each in self._items.copy().values() if each.in_flight), "")

    def busy_threads(self) -> list[int]:
        """Return the IDs of all threads that are running the attempt's code."""
        with self._lock:
            self._prune()
            started = [each.thread_id for each in self._items.copy().values() if each.thread_id is not None]
        return [*self.threads.copy(), *started]

    def process_ids(self) -> set[int]:
        """Return the PIDs of the tracked processes."""
        from fencepost.worker.engine.tracked_process import TrackedProcess  # noqa: PLC0415 - only for Unix

        return {each.key[0] for each in self._items.copy() if isinstance(each, TrackedProcess)}

    def cancel_tasks(self) -> None:
        """Cancel each tracked asyncio task once. Call this from the event loop's thread."""
        for task, cancellable in self.children.copy().items():
            if cancellable:
                self.children[task] = False
                task.cancel()

    def delays_exit(self, *, processes: bool = True) -> bool:
        """Return whether work that the interpreter awaits at exit is running: a job, non-daemon thread or process."""
        with self._lock:
            self._prune()
            return any(each.delays_exit and (processes or not each.is_process) for each in self._items.copy().values())

    def close_if_idle(self, *, ignore_background: bool) -> str:
        """Close the tracker unless the attempt must keep waiting. Return the names of the work still running.

        The lock prevents tracked work from starting more work and finishing unseen during the scan.
        """
        with self._lock:
            if not self._items:
                self._close()
                return ""
            self._prune()
            running = self.running_work()
            if all(ignore_background and each.is_background() for each in self._items.copy().values()):
                self._close()
        return running

    def running_work(self) -> str:
        """Return the names of the work that was running at the last check."""
        names = [*dict.fromkeys(each.name for each in self._items.copy().values())]
        more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
        return ", ".join(names[:_MAX_NAMED]) + more

    def _close(self) -> None:
        self.is_closed = True
        self._items.clear()
        if self.exits is not None:
            self.exits.close()

    def _add(self, key: object, item: _Item) -> None:
        """Track an item unless the tracker is closed, occasionally pruning finished ones."""
        with self._lock:
            if not self.is_closed:
                item.in_flight |= self._marks_new_work and EXITING_HOOKS.get() is None
                self._items[key] = item
                self.has_had_work = True
                if len(self._items) >= self._prune_at:
                    self._prune()

    def _finish(self, key: object) -> None:
        """Stop tracking the finished item with this key, if any, and remember if it completed in flight."""
        with self._lock:
            item = self._items.pop(key, None)
            if item is not None and item.in_flight and not self._completed and not item.has_failed():
                self._completed = item.name

    def _prune(self) -> None:
        """Drop finished items and set the size at which to prune again."""
        for key, item in self._items.copy().items():
            if not item.is_running():
                self._finish(key)
        self._prune_at = max(_MIN_PRUNE_AT, 2 * len(self._items))


def _has_failed(future: Future[Any] | asyncio.Future[Any]) -> bool:
    return future.cancelled() or future.exception() is not None
