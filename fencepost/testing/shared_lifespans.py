"""Keeps the application's lifespans open for the test cluster that ran last.

They usually set module variables, so a process can have them open only once. Many tests never close their client.
"""

import asyncio
import atexit
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from fencepost.testing.virtual_loop import outside_event_loop
from fencepost.worker.engine.python_tasks.lifespans import Lifespans
from fencepost.worker.task import Function, registered_lifespans


@dataclass(slots=True)
class _Open:
    """`client` keeps a blocking client's event loop from being closed."""

    cluster: object
    client: object
    loop: asyncio.AbstractEventLoop
    functions: tuple[Function, ...] = field(default_factory=registered_lifespans)
    lifespans: Lifespans = field(default_factory=Lifespans)


class SharedLifespans:
    """The lifespans of this process. A cluster that advances while another one does uses the same resources."""

    def __init__(self) -> None:
        self._open: _Open | None = None
        self._users: list[object] = []
        self._lock = threading.Lock()

    @property
    def has_async(self) -> bool:
        return self._open is not None and self._open.lifespans.has_async

    @property
    def running_loop(self) -> asyncio.AbstractEventLoop | None:
        """The loop of the async ones, if it is running."""
        return self._open.loop if self._open is not None and self.has_async and self._open.loop.is_running() else None

    @contextmanager
    def in_use(self) -> Iterator[bool]:
        """Mark a block that may call tasks, and yield whether it must call `enter` first."""
        with self._lock:
            is_only_user = not self._users
            self._users.append(user := object())
        try:
            yield is_only_user and bool(registered_lifespans())
        finally:
            self._users.remove(user)

    async def enter(self, cluster: object, client: object) -> None:
        """Enter them on the running loop, after leaving another cluster's. Raises if one fails, now or since then."""
        wanted, before = _Open(cluster, client, asyncio.get_running_loop()), self._open
        if before is not None and before.lifespans.is_open:
            is_same_loop = before.loop is wanted.loop
            if is_same_loop and before.cluster is cluster and before.functions == wanted.functions:
                return
            if not is_same_loop and before.loop.is_running():
                return  # it may be waiting for this call, and so could not leave them
        await self._leave(reports=before is not None and before.cluster is cluster)
        await wanted.lifespans.enter()
        self._open = wanted

    def is_held_by(self, client: object) -> bool:
        """Return whether closing this client leaves them. A task that closes its client does not."""
        return self._open is not None and self._open.client is client and not self._users

    async def leave(self) -> None:
        """Leave them, and raise if one fails."""
        await self._leave(reports=True)

    async def _leave(self, *, reports: bool) -> None:
        """Without `reports`, a failure is only logged, because it belongs to an earlier test."""
        before, self._open = self._open, None
        if before is None:
            return
        if before.loop is asyncio.get_running_loop():
            await before.lifespans.leave()
        else:
            _leave_on_idle_loop(before)
        if reports and before.lifespans.failure is not None:
            raise before.lifespans.failure

    def leave_at_exit(self) -> None:
        if self._open is not None:
            _leave_on_idle_loop(self._open)


def _leave_on_idle_loop(held: _Open) -> None:
    if not (held.loop.is_closed() or held.loop.is_running()):
        outside_event_loop(lambda: held.loop.run_until_complete(held.lifespans.leave()))


LIFESPANS: Final = SharedLifespans()
atexit.register(LIFESPANS.leave_at_exit)  # runs before `virtual_loop` closes the loops
