"""The work that one attempt of a task has handed to executors, threads, processes and asyncio tasks."""

import asyncio
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from fencepost.worker.application_code import is_application_code
from fencepost.worker.task import CURRENT_TRACKER, EXITING_HOOKS

if TYPE_CHECKING:
    from fencepost.worker.engine.tracked_process import ProcessHandle, TrackedProcess
    from fencepost.worker.engine.tracked_work.subprocess_exits import Start, SubprocessExits

_MIN_PRUNE_AT: Final = 32
_MAX_NAMED: Final = 5
_SIGPIPE: Final = 13  # Windows lacks the name


class Role(IntEnum):
    """What running work means for a task that has succeeded. Any other attempt waits for all of it."""

    LIBRARY = 0
    """A library's own process. It delays nothing."""
    POSSIBLE_HELPER = 1
    """A daemon thread, asyncio task or process of the application. It may be meant to run forever."""
    WORK = 2


@dataclass(slots=True)
class _Item:
    """Tracked work. `has_failed` is called after it finishes, and is also true if it was cancelled or never started."""

    name: str
    is_running: Callable[[], bool]
    has_failed: Callable[[], bool]
    role: Callable[[], Role]
    was_killed: Callable[[], bool] = lambda: False
    delays_exit: bool = False
    is_process: bool = False
    in_flight: bool = False
    thread_id: int | None = None


class Tracker:
    """Thread-safe set of unfinished work, filled by `instrumentation`.

    Work is *in flight* if it was running when a stop request reached the task, or when the task then raised. The task's
    exception says nothing about such work.

    Attributes:
        package: the task's top-level package, which counts as application code even if it is installed.
        children: all unfinished asyncio tasks of the attempt, including those of libraries; True for those to cancel.
        exits: how its subprocesses exited; only for an in-process task of a worker.
        helpers: names the work that is no longer awaited, because it counts as a helper.
        killed: names an awaited process that a signal from outside the task ended, after the function had finished.
        loop: the event loop of an `async def`.
        is_closed: the attempt has an outcome, and later work is ignored.
        has_had_work: something was tracked, even if it has finished.
        threads: the IDs of the threads that are running the function or one of its jobs.
    """

    __slots__ = (
        *("_completed", "_is_waiting", "_items", "_lock", "_marks_new_work", "_prune_at"),
        *("children", "exits", "has_had_work", "helpers", "is_closed", "killed", "loop", "package", "threads"),
    )

    def __init__(self, package: str, exits: SubprocessExits | None = None) -> None:
        self.package = package
        self.exits = exits
        self.loop: asyncio.AbstractEventLoop | None = None
        self.children: dict[asyncio.Task[Any], bool] = {}
        self.is_closed = self.has_had_work = self._marks_new_work = self._is_waiting = False
        self.threads: set[int] = set()
        self._items: dict[object, _Item] = {}
        self.helpers = self.killed = self._completed = ""
        self._lock = threading.RLock()  # a finalizer may start work while the lock is held
        self._prune_at = _MIN_PRUNE_AT

    def add_future(self, future: Future[Any] | asyncio.Future[Any], name: str, role: Role = Role.WORK) -> None:
        """Track the work's own future until it is done. One that only wraps it can be cancelled while the work runs."""
        is_running, has_failed = partial(_is_pending, future), partial(_has_failed, future)
        self._add(future, _Item(name, is_running, has_failed, lambda: role, delays_exit=role is Role.WORK))
        future.add_done_callback(self._finish)

    def has_future(self, future: Future[Any]) -> bool:
        return future in self._items

    def add_task(self, task: asyncio.Task[Any], name: str, *, tracked: bool) -> None:
        """Record a child asyncio task; if `tracked`, it is the application's, and `cancel_tasks` cancels it."""
        self.children[task] = tracked
        task.add_done_callback(lambda done: self.children.pop(done, None))
        if tracked:
            self.add_future(task, f"asyncio task {name}", Role.POSSIBLE_HELPER)

    def add_thread(self, thread: threading.Thread, has_failed: Callable[[], bool]) -> None:
        """Track a started thread."""
        role = Role.POSSIBLE_HELPER if thread.daemon else Role.WORK
        item = _Item(f"thread {thread.name}", thread.is_alive, has_failed, lambda: role)
        item.delays_exit, item.thread_id = not thread.daemon, thread.ident
        self._add(id(thread), item)

    def add_pool_job(self, is_running: Callable[[], bool], has_failed: Callable[[], bool]) -> None:
        """Track a job of a `multiprocessing` pool."""
        self._add(is_running, _Item("multiprocessing pool job", is_running, has_failed, lambda: Role.WORK))

    def add_process(
        self, pid: int, handle: ProcessHandle, role: Callable[[], Role], *, delays_exit: bool = False
    ) -> None:
        """Track a process that the task started. `role` is called each time that the attempt could finish."""
        from fencepost.worker.engine.tracked_process import TrackedProcess  # noqa: PLC0415 - only for Unix

        process = TrackedProcess(pid, handle)
        item = _Item(f"process {pid}", process.is_running, process.has_failed, role, lambda: _is_kill(process.status))
        item.delays_exit, item.is_process = delays_exit, True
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
        for process, item in self._processes().items():
            if process.key[0] == abs(pid):
                item.was_killed = lambda: False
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
            tracked = self._processes()
        known = {each.key: each for each in tracked}
        for root in (each for each in tracked if pid in {None, each.key[0]}):
            for each in root.descendants():
                if each.key not in known:
                    process = known[each.key] = TrackedProcess(each.pid, ancestor=root)
                    role = min(tracked[root].role(), Role.POSSIBLE_HELPER)
                    item = _Item(f"process {each.pid}", process.is_running, process.has_failed, partial(Role, role))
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
            self._find_direct_tasks()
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
        return {each.key[0] for each in self._processes()}

    def running_tasks(self) -> str:
        """Return the names of the application's unfinished asyncio tasks."""
        self._find_direct_tasks()
        return _list_names(
            item for key, item in self._items.copy().items() if key in self.children and item.is_running()
        )

    def cancel_tasks(self) -> bool:
        """Cancel each tracked asyncio task once, on its own event loop; return whether any was running."""
        was_running = False
        for task, cancellable in self.children.copy().items():
            if cancellable:
                self.children[task] = False
                was_running |= not task.done()
                task.get_loop().call_soon_threadsafe(task.cancel)
        return was_running

    def watch_threads(self) -> Callable[[], bool]:
        """Return a test of whether any of the jobs and non-daemon threads that are running now is still running."""
        running = [each for each in self._items.copy().values() if each.delays_exit and not each.is_process]
        return lambda: any(each.is_running() for each in running)

    def delays_exit(self, *, processes: bool = True) -> bool:
        """Return whether work that the interpreter awaits at exit is running: a job, non-daemon thread or process."""
        with self._lock:
            self._prune()
            return any(each.delays_exit and (processes or not each.is_process) for each in self._items.copy().values())

    def close_if_idle(self, awaited: Role) -> bool:
        """Close the tracker, once the function has finished, unless work of the `awaited` role or a higher one runs.

        The lock prevents tracked work from starting more work and finishing unseen during the scan.
        """
        with self._lock:
            self.helpers = ""
            if self._items:
                self._prune()
            self._find_direct_tasks()  # afterwards, because a task that has just finished may have started one
            if self._items:
                self._is_waiting = True
                awaited = Role.LIBRARY if self.killed else awaited  # it is no success after all
                running = self._items.copy().values()
                self.helpers = _list_names(each for each in running if Role.LIBRARY < each.role() < awaited)
                if any(each.role() >= awaited for each in running):
                    return False
            self.is_closed = True
            self._items.clear()
            if self.exits is not None:
                self.exits.close()
        return True

    def running_work(self, awaited: Role = Role.LIBRARY) -> str:
        """Return the names of the work of this role or a higher one that was running at the last check."""
        return _list_names(each for each in self._items.copy().values() if each.role() >= awaited)

    def _find_direct_tasks(self) -> None:
        """Track the application's coroutines that it passed to `asyncio.Task`, whose constructor cannot be wrapped."""
        for task in asyncio.all_tasks(self.loop) if self.loop is not None else ():
            if task.get_context().get(CURRENT_TRACKER) is not self or task in self.children:
                continue
            frame = getattr(task.get_coro(), "cr_frame", None)
            if frame and is_application_code(str(frame.f_globals.get("__name__")), frame.f_code, self.package):
                self.children[task] = True  # without a callback, which only the loop's thread may add
                name, role = f"asyncio task {frame.f_code.co_qualname}", partial(Role, Role.POSSIBLE_HELPER)
                self._add(task, _Item(name, partial(_is_pending, task), partial(_has_failed, task), role))

    def _processes(self) -> dict[TrackedProcess, _Item]:
        from fencepost.worker.engine.tracked_process import TrackedProcess  # noqa: PLC0415 - only for Unix

        return {key: item for key, item in self._items.copy().items() if isinstance(key, TrackedProcess)}

    def _add(self, key: object, item: _Item) -> None:
        """Track an item unless the tracker is closed, occasionally pruning finished ones."""
        with self._lock:
            if not self.is_closed:
                item.in_flight |= self._marks_new_work and EXITING_HOOKS.get() is None
                if self.helpers:  # one that keeps submitting jobs would otherwise never let the attempt finish
                    item.role = partial(Role, min(item.role(), Role.POSSIBLE_HELPER))
                self._items[key] = item
                self.has_had_work = True
                if len(self._items) >= self._prune_at:
                    self._prune()

    def _finish(self, key: object) -> None:
        """Stop tracking the finished item with this key, if any, and remember if it completed in flight or was killed."""
        with self._lock:
            if (item := self._items.pop(key, None)) is None:
                return
            if item.in_flight and not self._completed and not item.has_failed():
                self._completed = item.name
            if self._is_waiting and item.was_killed() and item.role() is not Role.LIBRARY:
                self.killed = item.name

    def _prune(self) -> None:
        """Drop finished items and set the size at which to prune again."""
        for key, item in self._items.copy().items():
            if not item.is_running():
                self._finish(key)
        self._prune_at = max(_MIN_PRUNE_AT, 2 * len(self._items))


def _list_names(items: Iterable[_Item]) -> str:
    names = [*dict.fromkeys(each.name for each in items)]
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(names[:_MAX_NAMED]) + more


def _is_kill(status: int | None) -> bool:
    """Return whether a process died of a signal. SIGPIPE only means that the task has stopped reading its output."""
    return status is not None and status < 0 and status != -_SIGPIPE


def _is_pending(future: Future[Any] | asyncio.Future[Any]) -> bool:
    return not future.done()


def _has_failed(future: Future[Any] | asyncio.Future[Any]) -> bool:
    return future.cancelled() or future.exception() is not None
