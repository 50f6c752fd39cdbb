"""Decides whether a SIGTERM that went to every process may have stopped a subprocess of an in-process task.

The worker cannot see who else received its signal, so it judges by how and when each subprocess exited.
"""

import signal
import threading
from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from fencepost.worker.engine.tracked_process import TrackedProcess

SIGNAL_WAIT_S: Final = 1.0
"""How much later than a subprocess its worker may learn of the signal."""
_ERROR_WAIT_S: Final = 0.1
"""Shorter, because an error status is routine for programs such as `grep`, and the wait holds a slot."""
_TERMINATED: Final = (-signal.SIGTERM, 128 + signal.SIGTERM)  # the latter from a shell or the JVM
_MIN_POLL_AT: Final = 32


class SubprocessExits:
    """The exits of one attempt's subprocesses, including those of libraries, for which it does not wait. Thread-safe.

    Attributes:
        signal_wait_s: how long to wait for a shutdown that would explain an exit, before a return counts as a success.
    """

    def __init__(self, is_worker_stopping: Callable[[], bool]) -> None:
        self.is_worker_stopping = is_worker_stopping
        self.signal_wait_s = _ERROR_WAIT_S
        self._running: dict[TrackedProcess, bool] = {}  # True if it started before the shutdown
        self._has_recent_exit = False
        self._expires_at_s: float | None = None
        self._poll_at = _MIN_POLL_AT
        self._lock = threading.RLock()  # a finalizer may start or signal a process while the lock is held

    def watch(self, process: "TrackedProcess") -> None:
        """Watch a process that has just started."""
        with self._lock:
            self._running[process] = not self.is_worker_stopping()
            if len(self._running) >= self._poll_at:
                self._record_new_exits()

    def ignore(self, pid: int) -> None:
        """Stop watching a process that the task itself is about to signal, unless it has exited already."""
        with self._lock:
            for each in self._running.copy():
                if each.key[0] == pid and each.is_running():
                    self._running.pop(each, None)

    def record(self, status: int | None, *, preceded_shutdown: bool) -> None:
        """Record an exit status. A program that handles SIGTERM chooses its own, as ffmpeg and rsync do."""
        is_terminated = status in _TERMINATED
        if is_terminated or (status and preceded_shutdown):
            with self._lock:
                self._has_recent_exit = True
                self._expires_at_s = None
                self.signal_wait_s = SIGNAL_WAIT_S if is_terminated else self.signal_wait_s

    def forget_old_exits(self) -> None:
        """Forget the exits that no shutdown has followed. Call this regularly, from the worker's event loop.

        An exit ages only from the first such call, because a blocked loop also delays the worker's signal handler.
        """
        with self._lock:
            if not self.may_have_been_signalled() or self.is_worker_stopping():
                return
            if self._expires_at_s is None:
                self._expires_at_s = monotonic() + SIGNAL_WAIT_S
            if monotonic() >= self._expires_at_s:
                self._has_recent_exit = False
                self.signal_wait_s = _ERROR_WAIT_S

    def may_have_been_signalled(self) -> bool:
        """Return whether a shutdown's signal would explain an exit."""
        self._record_new_exits()
        return self._has_recent_exit

    def _record_new_exits(self) -> None:
        with self._lock:
            for each, preceded_shutdown in self._running.copy().items():
                if not each.is_running():
                    self._running.pop(each, None)
                    self.record(each.status, preceded_shutdown=preceded_shutdown)
            self._poll_at = max(_MIN_POLL_AT, 2 * len(self._running))
