"""Turns SIGTERM into an isolated task's stop request: at once from its keeper, and after the drain from anyone else.

Heroku and systemd's default `KillMode` signal every process when they stop a worker. At a shutdown, work that is not
idempotent first gets only `run.cancelled`.
"""

import os
import signal
from _thread import start_new_thread  # bound before gevent can replace it, like `sleep`
from math import inf
from pathlib import Path
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from fencepost.worker.engine.commands.record import CANCELLED, SHUTTING_DOWN, UNSTOPPED
from fencepost.worker.engine.python_tasks.task_hooks import cancel_async, cancel_blocking
from fencepost.worker.task import Run, stop_request

if TYPE_CHECKING:
    import asyncio

    from fencepost.worker.engine.isolation.reaped_children import ReapedChildren
    from fencepost.worker.engine.tracked_work.tracking import Tracker

_POLL_S: Final = 0.05


class Drain(NamedTuple):
    """The time that a stopping worker gives a task, as in `ShutdownPlan`."""

    drain_s: float
    reprieve_s: float


class TaskSignals:
    """The SIGTERM handlers of a task's process."""

    def __init__(self, run: Run, tracker: Tracker, children: ReapedChildren, folder: Path, drain: Drain) -> None:
        """`folder` has the marker files of the keeper and the worker."""
        self._run = run
        self._tracker = tracker
        self._folder = folder
        self._drain = drain
        self._is_drain_over = drain.drain_s <= 0
        self._is_stopping = self._is_body_cancelled = False
        self._announce_at_s, self._next_poll_s = inf, 0.0
        self._children = children

    def install(self, body: asyncio.Task[Any] | None = None) -> None:
        """Install the handlers. `body` runs an `async def`."""
        if body is not None:
            body.get_loop().add_signal_handler(signal.SIGTERM, self._cancel_body, body)  # by the wakeup descriptor
        signal.signal(signal.SIGTERM, self._on_sigterm)  # works even while the task blocks the loop
        stop_request(self._run).poll = self._poll_for_shutdown

    def _poll_for_shutdown(self) -> None:
        """Set `run.cancelled` if a shutdown has reached that step. A task may read it for each of millions of items."""
        if (now_s := monotonic()) < self._next_poll_s:
            return
        self._next_poll_s = now_s + _POLL_S
        is_announced = now_s >= self._announce_at_s or os.access(self._folder / SHUTTING_DOWN, os.F_OK)
        # After the keeper's signal, an unset request is the evidence that the application has its own handler.
        if is_announced and not is_stopped_by_keeper(self._folder):
            cancel_blocking(self._run, self._tracker)

    def _on_sigterm(self, *_: object) -> None:
        request = stop_request(self._run)
        if not self._is_stopping and self._children.may_have_been_signalled():
            request.reached_subprocesses = True
        if self._must_stop():
            self._is_stopping = True
            self._note_reason()
            cancel_blocking(self._run, self._tracker)
        elif not request.is_announced:
            request.is_announced = True
            self._start_drain()

    def _cancel_body(self, body: asyncio.Task[Any]) -> None:
        """Cancel an `async def` once, so that a repeated signal does not interrupt its cleanup."""
        if self._must_stop() and not self._is_body_cancelled:
            self._is_body_cancelled = True
            self._note_reason()  # the application may have replaced `_on_sigterm`
            cancel_async(body, self._run, self._tracker)

    def _must_stop(self) -> bool:
        return self._is_drain_over or is_stopped_by_keeper(self._folder)

    def _note_reason(self) -> None:
        request = stop_request(self._run)
        if request.is_set:
            return
        if os.access(self._folder / "timed_out", os.F_OK):
            request.reason = "timeout"
            request.fails_for = "timeout"
        elif os.access(self._folder / CANCELLED, os.F_OK):
            request.reason = "cancellation"

    def _start_drain(self) -> None:
        """Time the drain in this process, because a worker on a host exits without stopping isolated tasks."""
        self._announce_at_s = monotonic() + self._drain.drain_s
        try:
            start_new_thread(self._end_drain_after, (sum(self._drain),))  # unlike `Thread.start`, it takes no lock
        except RuntimeError:  # out of threads
            self._end_drain_after(0)

    def _end_drain_after(self, delay_s: float) -> None:
        sleep(delay_s)
        self._is_drain_over = True
        os.kill(os.getpid(), signal.SIGTERM)


def is_stopped_by_keeper(folder: Path) -> bool:
    """Return whether the keeper has begun to stop the attempt. It is also true if an older worker created no marker."""
    return not os.access(folder / UNSTOPPED, os.F_OK)
