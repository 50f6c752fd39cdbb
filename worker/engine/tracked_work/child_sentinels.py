"""Sentinels for a process that is PID 1. It adopts every orphan, so a sentinel is one of its `hidden_children`.

A task may wait until it has no children left. Each attempt therefore has its own sentinel, which exits once that
attempt's subprocesses have. A thread arranges this, because the waiting task may be blocking the event loop.
"""

import os
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Final

from fencepost.worker.engine.tracked_work import hidden_children
from fencepost.worker.engine.tracked_work.sentinel import Sentinel, start_sentinel
from fencepost.worker.task import detached

_POLL_S: Final = 0.05


class ChildSentinels:
    """Keeps a sentinel for one attempt, for as long as `is_needed()`. `lock` guards the state that it reads."""

    def __init__(self, is_needed: Callable[[], bool], lock: AbstractContextManager[object]) -> None:
        self._is_needed = is_needed
        self._lock = lock
        self._latest: Sentinel | None = None
        self._closed = threading.Event()
        hidden_children.install()

    def current(self) -> Sentinel | None:
        """Return a sentinel that is watching now, or None if none can be started."""
        with self._lock:
            if self._latest is None or not self._latest.is_watching():
                self._latest = self._start()
            return self._latest

    def close(self) -> None:
        """Stop the sentinel, even if the attempt has left a subprocess running."""
        self._closed.set()

    def _start(self) -> Sentinel | None:
        sentinel = start_sentinel()
        if sentinel is None:
            return None
        reaper = threading.Thread(target=self._reap_when_idle, args=[sentinel], name="fencepost-sentinel", daemon=True)
        try:
            with detached():
                reaper.start()
        except RuntimeError:  # out of threads, or the interpreter is exiting
            sentinel.close()
            _reap(sentinel)
            return None
        return sentinel

    def _reap_when_idle(self, sentinel: Sentinel) -> None:
        while sentinel.is_watching():
            is_closed = self._closed.wait(_POLL_S)
            with self._lock:
                if is_closed or not self._is_needed():
                    sentinel.retire()
        _reap(sentinel)


def _reap(sentinel: Sentinel) -> None:
    with suppress(ChildProcessError):  # the application or a task was first
        os.waitpid(sentinel.pid, 0)
    hidden_children.forget(sentinel.pid)
