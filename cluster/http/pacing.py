"""Spreads bursts of work over event loop iterations, so that Raft ticks in between.

asyncio handles every ready socket before it looks at a timer again, and a heartbeat takes several iterations to send.
"""

import asyncio
import socket as sockets
from collections import deque
from collections.abc import Callable
from typing import Final

LONG_BACKLOG_S: Final = 1.0
"""After this long with connections in the accept queue, clients may time out there. Workers allow 2 s at first."""


class Pacer:
    """Runs a limited number of steps per loop iteration, in FIFO order. Below the limit, it delays nothing."""

    def __init__(self, steps_per_iteration: int) -> None:
        self._limit = steps_per_iteration
        self._used = 0
        self._deferred: deque[Callable[[], None]] = deque()

    @property
    def has_backlog(self) -> bool:
        return bool(self._deferred)

    def try_step(self) -> bool:
        """Count a step that the caller runs now; return False if it must `defer` the step instead."""
        if self._deferred or self._used >= self._limit:
            return False
        self._count_step()
        return True

    def defer(self, step: Callable[[], None]) -> None:
        """Run a step in a later iteration, after `try_step` has refused it."""
        self._deferred.append(step)

    async def wait(self) -> None:
        """Return when the caller may run its next step."""
        if not self.try_step():
            allowed = asyncio.Event()
            self.defer(allowed.set)
            await allowed.wait()

    def _count_step(self) -> None:
        if not self._used:
            asyncio.get_running_loop().call_soon(self._begin_iteration)
        self._used += 1

    def _begin_iteration(self) -> None:
        self._used = 0
        while self._deferred and self._used < self._limit:
            self._count_step()
            self._deferred.popleft()()


class PacedSocket:
    """A listening socket that leaves new connections in the kernel's queue while a `Pacer` has a backlog.

    They cost nothing there, and cannot evict handshakes that are half done. asyncio's server has no way to pause.
    """

    def __init__(
        self, socket: sockets.socket, pacer: Pacer, mono_s: Callable[[], float], on_long_backlog: Callable[[], None]
    ) -> None:
        """`on_long_backlog` is called repeatedly once the queue has not been empty for `LONG_BACKLOG_S`."""
        self._socket, self._pacer = socket, pacer
        self._mono_s, self._on_long_backlog = mono_s, on_long_backlog
        self._queued_since_s: float | None = None

    def accept(self) -> tuple[sockets.socket, object]:
        """Accept a connection, or raise `BlockingIOError`, upon which asyncio retries in its next iteration."""
        if self._pacer.has_backlog:
            if self._queued_since_s is None:
                self._queued_since_s = self._mono_s()
            elif self._mono_s() - self._queued_since_s >= LONG_BACKLOG_S:
                self._on_long_backlog()
            raise BlockingIOError
        try:
            return self._socket.accept()
        except BlockingIOError:
            self._queued_since_s = None
            raise

    def __getattr__(self, name: str) -> object:
        return getattr(self._socket, name)
