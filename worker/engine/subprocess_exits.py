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
    """The exits of one attempt's subprocesses, including those of libraries, for which it does not wait. Thread-safe."""

    def __init__(self, is_worker_stopping: Callable[[], bool]) -> None:
        self.is_worker_stopping = is_worker_stopping
        self._running: dict[TrackedProcess, bool] = {}  # True if it started before the shutdown
        self._was_terminated = False
        self._last_error_s: float | None = None
        self._poll_at = _MIN_POLL_AT
        self._lock = threading.RLock()  # a finalizer may start or signal a process while the lock is held

    def watch(self, process: "TrackedProcess") -> None:
        """Watch a process that has just started."""
        with self._lock:
            self._running[process] = not self.is_worker_stopping()
            if len(self._running) >= self._poll_at:
                self.poll()

    def ignore(self, pid: int) -> None:
        """Stop watching a process that the task itself is about to signal, unless it has exited already."""
        with self._lock:
            for each in self._running.copy():
                if each.key[0] == pid and each.is_running():
                    self._running.pop(each, None)

    def record(self, status: int | None, *, preceded_shutdown: bool) -> None:
        """Record an exit status. A program that handles SIGTERM chooses its own, as ffmpeg and rsync do."""
        with self._lock:
            if status in _TERMINATED:
                self._was_terminated = True
            elif status and preceded_shutdown:
                self._last_error_s = monotonic()

    def poll(self) -> None:
        """Record new exits, and forget an error that no shutdown has followed. Call this regularly."""
        with self._lock:
            for each, preceded_shutdown in self._running.copy().items():
                if not each.is_running():
                    self._running.pop(each, None)
                    self.record(each.status, preceded_shutdown=preceded_shutdown)
            self._poll_at = max(_MIN_POLL_AT, 2 * len(self._running))
            is_old = self._last_error_s is not None and monotonic() - self._last_error_s > SIGNAL_WAIT_S
            if is_old and not self.is_worker_stopping():
                self._last_error_s = None

    def may_have_been_signalled(self) -> bool:
        """Return whether a shutdown's signal would explain an exit."""
        self.poll()
        return self._was_terminated or self._last_error_s is not None

    @property
    def signal_wait_s(self) -> float:
        """How long to wait for that shutdown before a return counts as a success."""
        return SIGNAL_WAIT_S if self._was_terminated else _ERROR_WAIT_S
