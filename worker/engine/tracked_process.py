"""Observes a process that a task started, and leaves its exit status to whoever started it."""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol

from fencepost.worker.engine.linux import host

_UNKNOWN_START: Final = -1
_STATUS_WAIT_S: Final = 1.0
"""How long the starter may take to publish the status of a process that it has reaped."""


class ProcessHandle(Protocol):
    """The starter's object, such as a `subprocess.Popen`."""

    @property
    def returncode(self) -> int | None: ...


class TrackedProcess:
    """A process, identified through /proc.

    Attributes:
        ancestor: the tracked process whose exit status covers this one. None once it may have been orphaned.
    """

    def __init__(self, pid: int, handle: ProcessHandle | None = None, ancestor: TrackedProcess | None = None) -> None:
        found = host.read_process(pid)
        self.key: host.Key = (pid, _UNKNOWN_START) if found is None else found.key
        self.ancestor = ancestor
        self._handle = handle
        self._status: int | None = None
        self._status_due_s = float("inf")

    def is_running(self) -> bool:
        """Return whether it may be running, or its result is not known yet."""
        if not host.IS_LINUX:
            self._status = _poll(self._handle)
            return self._status is None
        is_orphan = self.ancestor is not None and not _may_be_alive(self.ancestor.key)
        if _may_be_alive(self.key):
            self.ancestor = None if is_orphan else self.ancestor
            return True
        if self.ancestor is not None:
            return self.ancestor.is_running()
        if self._handle is None:
            return False
        self._status = _zombie_status(self.key) if self._handle.returncode is None else self._handle.returncode
        self._status_due_s = min(self._status_due_s, time.monotonic() + _STATUS_WAIT_S)
        return self._status is None and time.monotonic() < self._status_due_s

    def descendants(self) -> list[host.Process]:
        return [*host.descendants(self.key)]

    @property
    def status(self) -> int | None:
        """The exit status that `is_running` last found, or -N for signal N."""
        return self._status

    def has_failed(self) -> bool:
        """Return whether it is known to have been killed or to have exited with an error."""
        return bool(self._status) if self.ancestor is None else self.ancestor.has_failed()


def _poll(handle: ProcessHandle | None) -> int | None:
    """Return the exit status from the starter's object, which keeps it. That of asyncio has no `poll`, and needs none."""
    assert handle is not None, "descendants are found only in /proc"
    poll: Callable[[], int | None] = getattr(handle, "poll", lambda: handle.returncode)
    return poll()


def _may_be_alive(key: host.Key) -> bool:
    """Return whether a process may be running. Unlike in `host.is_alive`, an unreadable /proc entry counts."""
    pid, started = key
    found = host.read_process(pid)
    if found is None:
        return os.access(f"/proc/{pid}", os.F_OK)
    return found.alive and started in {found.started_ticks, _UNKNOWN_START}


def _zombie_status(key: host.Key) -> int | None:
    """Return the exit status, or -N for signal N, of a child that nobody has reaped, without reaping it."""
    with suppress(OSError):
        if host.key_of(key[0]) == key and (found := os.waitid(os.P_PID, key[0], os.WEXITED | os.WNOHANG | os.WNOWAIT)):
            return found.si_status if found.si_code == os.CLD_EXITED else -found.si_status
    return None
