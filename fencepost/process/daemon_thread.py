"""Runs calls that may block forever, without blocking the event loop or process exit."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any


class DaemonThread:
    """A single-thread executor. The thread is a daemon, so exit does not wait for a blocked call."""

    def __init__(self, name: str) -> None:
        """Start the thread, which runs for the rest of the process's life."""
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]]] = SimpleQueue()
        threading.Thread(target=self._run_queued_calls, name=name, daemon=True).start()

    def submit[T](self, function: Callable[[], T]) -> Future[T]:
        """Queue a call behind earlier ones, and return a future for its result."""
        future: Future[T] = Future()
        self._calls.put((function, future))
        return future

    async def call[T](self, function: Callable[[], T]) -> T:
        """Run a function in the thread and await its result. Cancellation does not interrupt a running call."""
        import asyncio  # noqa: PLC0415 - the caller has loaded it, and `up` does not need it

        return await asyncio.wrap_future(self.submit(function))

    def _run_queued_calls(self) -> None:
        """Run queued calls forever, skipping cancelled ones, and put each result or exception in its future."""
        while True:
            function, future = self._calls.get()
            if not future.set_running_or_notify_cancel():
                continue
            try:
                outcome = function()
            except BaseException as error:  # noqa: BLE001 - it is raised where it is awaited
                future.set_exception(error)
            else:
                future.set_result(outcome)
