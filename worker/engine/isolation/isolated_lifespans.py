"""The lifespans of an isolated task's process, which has one attempt and shares no memory with its worker."""

import asyncio
from contextlib import ExitStack

from fencepost.worker.engine.python_tasks.lifespans import BackgroundLoop, Lifespans


class IsolatedLifespans:
    """Enters and leaves the lifespans that this process's imports registered, from its main thread."""

    def __init__(self, task_loop: asyncio.AbstractEventLoop | None) -> None:
        """`task_loop` is None for a blocking task. The lifespans then get a loop in another thread."""
        self._lifespans = Lifespans()
        self._loop = task_loop
        self._background = ExitStack()

    def enter(self) -> None:
        """Raises LifespanFailed."""
        if not self._lifespans:
            return
        is_blocking = self._loop is None
        loop = self._loop = self._loop or asyncio.new_event_loop()
        loop.run_until_complete(self._lifespans.enter())
        if is_blocking and self._lifespans.has_async:
            self._background.enter_context(BackgroundLoop(loop))

    def leave(self) -> None:
        if self._lifespans and self._loop is not None:
            self._background.close()
            self._loop.run_until_complete(self._lifespans.leave())
