"""Stores an isolated task's result and ends its process, so that interpreter shutdown cannot decide the outcome."""

import atexit
import json
import os
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from importlib import import_module
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from fencepost.worker.engine.commands.record import HELPERS, Limits
from fencepost.worker.engine.isolation.open_files import flush_open_files
from fencepost.worker.engine.isolation.task_signals import is_stopped_by_keeper
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.python_tasks.task_log import REPORTED_TO_TRACKER
from fencepost.worker.engine.python_tasks.task_result import Result
from fencepost.worker.task import Run, detached, registered_lifespans, stop_request

if TYPE_CHECKING:
    import asyncio

    from fencepost.worker.engine.tracked_work.tracking import Tracker

RESULT: Final = "result.json"
RETURNED: Final = "returned"
"""A marker file: the function has returned, but its tracked work was still running."""
EXIT_RETRYABLE: Final = 1
"""The fallback exit status after an exception that may be retried."""
EXIT_SAW_STOP: Final = 117
"""The exit status of a task that may be complete, but was asked to stop or whose hook raised.

It counts only if `RESULT` cannot be written.
"""
EXIT_PERMANENT: Final = 118
"""The fallback exit status of a task that raised `PermanentError`."""
EXIT_EXCLUDED: Final = 119
"""The fallback exit status after an exception that `retry_on` does not list."""
_LEFTOVER_GRACE_S: Final = 5.0
"""Less than the keeper's grace period, so that a process that was asked to stop can still exit normally."""
_BACKGROUND: Final = "background"  # `protocol.BACKGROUND`; importing that would slow every isolated start
_POLL_S: Final = 0.01
_AFTER_JOINING: Final = -1


class TaskExit:
    """The end of a task's process. Create it before the call.

    The main thread waits for tracked work, because an exiting interpreter disables every executor. It then exits
    normally. The interpreter waits for every non-daemon thread, including a library's that never ends, so a watchdog
    thread forces the exit after a grace period.
    """

    def __init__(
        self,
        folder: Path,
        run: Run,
        tracker: Tracker | None = None,
        leave_lifespans: Callable[[], None] = lambda: None,
    ) -> None:
        """`tracker` is None if the task could not be loaded."""
        self._leave_lifespans = leave_lifespans
        self._folder, self._run, self._tracker = folder, run, tracker
        self._result = Result(succeeded=False)
        self._pid = os.getpid()
        self._exiting = threading.RLock()  # never released by the thread that runs the exit handlers
        self._function_finished, self._threads_joined = threading.Event(), threading.Event()
        self._stop_facts: dict[str, object] | None = None
        _end_main_thread_at(self._function_finished)

    def finish(self, result: Result, loop: asyncio.AbstractEventLoop | None = None) -> int:
        """Wait for tracked work, store the result and return the status to exit with.

        Args:
            loop: the task's event loop, which keeps running meanwhile because that work may use it.
        """
        self._result, tracker = result, self._tracker
        self._function_finished.set()
        is_success = result.succeeded and not result.unfinished
        if is_success and tracker is not None and (tracker.delays_exit() or tracker.running_tasks()):
            with suppress(OSError):
                (self._folder / RETURNED).touch()
        else:
            self._store()  # now, in case the process is killed while it waits
        if tracker is not None:
            self._wait_for_work(tracker, loop)
            _list_helpers(self._folder, tracker)
        self._start_watchdog()
        return self._exit_status()

    def _wait_for_work(self, tracker: Tracker, loop: asyncio.AbstractEventLoop | None) -> None:
        """Wait for the work in this process, and store the result unless that is final.

        `multiprocessing` joins its processes itself, after the exit handlers that may tell them to stop.
        """
        is_final = self._stop_facts is not None and not self._result.gave_up
        if self._result.gave_up:
            _wait_while(tracker.is_work_in_flight, loop, _LEFTOVER_GRACE_S)
        if loop is not None and self._stop_facts is None:
            self._wait_for_tasks(tracker, loop)
        if loop is not None:
            _cancel_leftover_tasks(loop, tracker.children if registered_lifespans() else None)
        if self._result.gave_up:
            self._store()
        _wait_while(lambda: tracker.delays_exit(processes=False), loop)
        if not is_final and tracker.delays_exit():
            import_module("multiprocessing.util").Finalize(None, self._store, exitpriority=_AFTER_JOINING)
        elif not is_final:
            self._store()
        with detached():
            self._leave_lifespans()  # last, so that it cannot decide the outcome

    def _wait_for_tasks(self, tracker: Tracker, loop: asyncio.AbstractEventLoop) -> None:
        """Give a success's asyncio tasks the time that its processes get, and interrupt it if they need more."""
        has_threads = tracker.watch_threads()
        _wait_while(lambda: tracker.running_tasks() and has_threads(), loop)
        _wait_while(tracker.running_tasks, loop, Limits().leftover_wait_s)
        if names := tracker.running_tasks():
            fix = "await it, or start it in fencepost.detached()"
            self._result = self._result.with_note(f"cancelled {names}; {fix}")._replace(unfinished=_BACKGROUND)

    def _exit_status(self) -> int:
        if self._result.possibly_completed or self._result.unfinished:
            return EXIT_SAW_STOP
        if self._result.retry_excluded:
            return EXIT_EXCLUDED
        if not self._result.succeeded:
            return EXIT_PERMANENT if self._result.permanent else EXIT_RETRYABLE
        return EXIT_SAW_STOP if stop_request(self._run).has_reached_task else 0

    def _start_watchdog(self) -> None:
        watchdog = threading.Thread(target=self._watch, name="fencepost-exit", daemon=True)
        with suppress(RuntimeError), detached():  # out of threads
            watchdog.start()
            atexit.register(self._stop_watchdog, watchdog)

    def _stop_watchdog(self, watchdog: threading.Thread) -> None:
        """As the first exit handler, end the thread. Its frame would keep the application's open files from closing."""
        if os.getpid() == self._pid and threading.current_thread() is not watchdog:  # a forked child inherits this
            self._exiting.acquire()
            self._threads_joined.set()
            watchdog.join()

    def _watch(self) -> None:
        if self._threads_joined.wait(_LEFTOVER_GRACE_S) or not self._exiting.acquire(blocking=False):
            return
        threads = (each for each in threading.enumerate() if not each.daemon and each is not threading.main_thread())
        if names := ", ".join(f"thread {each.name}" for each in threads):
            self._result = self._result.with_note(f"left running: {names}")
            if self._stop_facts is not None:
                self._store()
        atexit._run_exitfuncs()  # noqa: SLF001 - no public function runs them, and they flush logs and error reports
        flush_open_files()
        os._exit(self._exit_status())

    def _store(self) -> None:
        """Write the result file atomically, ignoring I/O errors. Only the first call records the stop request."""
        if self._stop_facts is None:
            now_s, request = time.monotonic(), stop_request(self._run)
            # If the keeper's later signal set no request, the application has taken over the handler.
            is_draining = request.is_announced and not is_stopped_by_keeper(self._folder)
            self._stop_facts = {
                "finished_mono_s": now_s,
                "signalled": request.is_set or is_draining,
                "saw_stop": request.has_reached_task,
            }
        if self._tracker is not None:
            self._result = self._result.with_work_of(self._tracker)
        fields = self._result._asdict() | self._stop_facts | {"reported": REPORTED_TO_TRACKER.is_set()}
        draft = self._folder / f"{RESULT}.draft"
        with suppress(OSError):
            draft.write_text(json.dumps(fields, default=msgspec.to_builtins), "ascii")
            draft.replace(self._folder / RESULT)


def _list_helpers(folder: Path, tracker: Tracker) -> None:
    """Tell the keeper which subprocesses hold no work of the task: those of imports, libraries and `detached`."""
    with suppress(OSError):
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # raises if there is none, which saves the scan
        helpers = {each.pid for each in host.children(os.getpid())} - tracker.process_ids()
        (folder / HELPERS).write_text(" ".join(map(str, helpers)), "ascii")


def _end_main_thread_at(finished: threading.Event) -> None:
    """Make the main thread appear finished once `finished` is set, as a script's would when its last line returns.

    A tracked thread that waits for the main thread would otherwise wait forever.
    """
    main, pid = threading.main_thread(), os.getpid()
    join, is_alive = main.join, main.is_alive

    def join_function(timeout: float | None = None) -> None:
        if os.getpid() == pid and threading.current_thread() is not main:
            finished.wait(timeout)
        else:
            join(timeout)

    vars(main).update(
        join=join_function, is_alive=lambda: is_alive() and not (os.getpid() == pid and finished.is_set())
    )


def _wait_while(is_busy: Callable[[], object], loop: asyncio.AbstractEventLoop | None, limit_s: float = inf) -> None:
    """Poll until `is_busy` is false or `limit_s` has passed, running `loop` meanwhile."""
    until_s = time.monotonic() + limit_s
    while is_busy() and time.monotonic() < until_s:
        if loop is None:
            time.sleep(_POLL_S)
        else:
            loop.call_later(_POLL_S, loop.stop)
            loop.run_forever()


def _cancel_leftover_tasks(loop: asyncio.AbstractEventLoop, only: Collection[asyncio.Task[Any]] | None) -> None:
    """Cancel the loop's tasks as `asyncio.run` does, and give them a grace period to clean up.

    Args:
        only: the attempt's tasks, if the loop also has those of lifespans.
    """
    import asyncio  # noqa: PLC0415 - see `task_process._call`

    leftovers = [each for each in asyncio.all_tasks(loop) if only is None or each in only]
    for each in leftovers:
        each.cancel()
    _wait_while(lambda: not all(each.done() for each in leftovers), loop, _LEFTOVER_GRACE_S)
