"""Decides whether a SIGTERM that went to every process may have stopped a subprocess of an in-process task.

The worker cannot see who else received its signal, so it judges by how and when each subprocess exited. A SIGHUP
that the worker survives counts as a shutdown for the subprocesses that started before it.
"""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from fencepost.worker.engine.tracked_process import TrackedProcess
    from fencepost.worker.engine.tracked_work.child_sentinels import ChildSentinels
    from fencepost.worker.engine.tracked_work.sentinel import Sentinel, Sentinels

SIGNAL_WAIT_S: Final = 1.0
"""How much later than a subprocess its worker may learn of the signal."""
_ERROR_WAIT_S: Final = 0.1
"""Shorter, because an error status is routine for programs such as `grep`, and the wait holds a slot."""
APPLICATION_WAIT_S: Final = 30.0
"""How much later an embedded worker without a sentinel may learn of it: the usual time between SIGTERM and SIGKILL."""
_SIGHUP: Final = 1  # from a closing terminal; Windows lacks the name
_TERMINATED: Final = (-_SIGHUP, -signal.SIGTERM, 128 + signal.SIGTERM)  # the last from a shell or the JVM
_MIN_POLL_AT: Final = 32


class Start(NamedTuple):
    """The circumstances in which a subprocess started.

    Attributes:
        sentinel: in an embedded worker, a process that reports any later signal to the whole application.
        hangups: how many SIGHUPs the worker had survived.
    """

    preceded_shutdown: bool
    sentinel: Sentinel | None = None
    hangups: int = 0


class SubprocessExits:
    """The exits of one attempt's subprocesses, including those of libraries, for which it does not wait. Thread-safe."""

    def __init__(
        self,
        is_worker_stopping: Callable[[], bool],
        sentinels: Sentinels | None = None,
        count_hangups: Callable[[], int] = lambda: 0,
    ) -> None:
        """`sentinels` is for a worker that does not itself handle the signal."""
        self._is_worker_stopping = is_worker_stopping
        self._sentinels = sentinels
        self._count_hangups = count_hangups
        self._running: dict[TrackedProcess, Start] = {}
        self._recent_exits: set[Start] = set()
        self._recent_terminations: set[Start] = set()  # the recent exits that were by SIGTERM or SIGHUP
        self._ignored_sentinels: set[Sentinel] = set()
        self._expires_at_s: float | None = None
        self._poll_at = _MIN_POLL_AT
        self._lock = threading.RLock()  # a finalizer may start or signal a process while the lock is held
        self._starting_count = 0
        self._failed_at_s = -inf
        self._child_sentinels: ChildSentinels | None = None
        if sentinels is not None and os.getpid() == 1:
            from fencepost.worker.engine.tracked_work import child_sentinels  # noqa: PLC0415 - only for Unix

            self._child_sentinels = child_sentinels.ChildSentinels(self._needs_sentinel, self._lock)

    @contextmanager
    def starting(self) -> Iterator[Start]:
        """Yield `before_start()`, and keep its sentinel until the block has called `watch` or `record`."""
        with self._lock:
            self._starting_count += 1
        try:
            yield self.before_start()
        finally:
            with self._lock:
                self._starting_count -= 1

    def close(self) -> None:
        """Stop the attempt's own sentinel, if it has one."""
        if self._child_sentinels is not None:
            self._child_sentinels.close()

    def before_start(self) -> Start:
        """Return what `watch` or `record` needs to know about a process that is about to start."""
        preceded_shutdown = not self._is_worker_stopping()
        sentinels = self._child_sentinels or self._sentinels
        sentinel = None if sentinels is None else sentinels.current()
        return Start(preceded_shutdown, sentinel, self._count_hangups())

    def watch(self, process: TrackedProcess, start: Start) -> None:
        """Watch a process that has just started."""
        with self._lock:
            self._running[process] = start
            if len(self._running) >= self._poll_at:
                self._record_new_exits()

    def ignore(self, target: int) -> None:
        """Stop watching what the task itself is about to signal, unless it has exited. `target` is as in kill(2)."""
        with self._lock:
            for sentinel in {each.sentinel for each in (*self._running.values(), *self._recent_exits)}:
                if sentinel is not None and _is_target(sentinel.pid, target) and sentinel.is_watching():
                    self._ignored_sentinels.add(sentinel)
            for each in self._running.copy():
                if _is_target(each.key[0], target) and each.is_running():
                    self._running.pop(each, None)

    def record(self, status: int | None, start: Start) -> None:
        """Record an exit status. A program that handles SIGTERM chooses its own, as ffmpeg and rsync do."""
        is_terminated = status in _TERMINATED
        if is_terminated or (status and start.preceded_shutdown):
            with self._lock:
                self._recent_exits.add(start)
                self._failed_at_s = monotonic()
                self._expires_at_s = None
                if is_terminated:
                    self._recent_terminations.add(start)

    def signal_wait_s(self) -> float:
        """Return how long to wait for a shutdown that would explain an exit, before a return counts as a success."""
        return self._signal_delay_s() if self._recent_terminations else _ERROR_WAIT_S

    def forget_old_exits(self) -> None:
        """Forget the exits that no shutdown has followed. Call this regularly, from the worker's event loop.

        An exit ages only from the first such call, because a blocked loop also delays the worker's signal handler.
        """
        with self._lock:
            if not self.may_have_been_signalled() or self.has_shutdown_begun():
                return
            if self._expires_at_s is None:
                self._expires_at_s = monotonic() + self._signal_delay_s()
            if monotonic() >= self._expires_at_s:
                self._recent_exits.clear()
                self._recent_terminations.clear()

    def may_have_been_signalled(self) -> bool:
        """Return whether a shutdown's signal would explain an exit."""
        self._record_new_exits()
        return bool(self._recent_exits)

    def has_shutdown_begun(self) -> bool:
        """Return whether the worker is stopping, or its process was signalled during a subprocess that failed."""
        if any(each.hangups < self._count_hangups() for each in self._recent_exits.copy()):
            return True
        sentinels = filter(None, map(self._sentinel_of, self._recent_exits.copy()))
        return self._is_worker_stopping() or any(each.saw_shutdown() for each in sentinels)

    def _needs_sentinel(self) -> bool:
        """Return whether a subprocess is running, or failed so recently that its signal may yet reach the sentinel."""
        self._record_new_exits()
        has_just_failed = monotonic() - self._failed_at_s < SIGNAL_WAIT_S
        return bool(self._starting_count or self._running) or has_just_failed

    def _sentinel_of(self, start: Start) -> Sentinel | None:
        return None if start.sentinel in self._ignored_sentinels else start.sentinel

    def _signal_delay_s(self) -> float:
        """Return how much later than the recent exits the worker may learn of a signal that caused one.

        A mere error status never gets the long delay, which would hold up or interrupt every task that runs `grep`.
        """
        sentinels = map(self._sentinel_of, self._recent_terminations.copy())
        is_blind = self._sentinels is not None and any(map(_may_have_missed_signal, sentinels))
        return APPLICATION_WAIT_S if is_blind else SIGNAL_WAIT_S

    def _record_new_exits(self) -> None:
        with self._lock:
            for each, start in self._running.copy().items():
                if not each.is_running():
                    self._running.pop(each, None)
                    self.record(each.status, start)
            self._poll_at = max(_MIN_POLL_AT, 2 * len(self._running))


def _may_have_missed_signal(sentinel: Sentinel | None) -> bool:
    return sentinel is None or not (sentinel.is_watching() or sentinel.is_retired)


def _is_target(pid: int, target: int) -> bool:
    """Return whether `os.kill(target, ...)` addresses a process: -1 means all, 0 this group, and -N group N."""
    if target > 0:
        return pid == target
    try:
        return target == -1 or os.getpgid(pid) == (-target or os.getpgrp())
    except OSError:
        return False
