"""Runs the flushes of raft.db: in the event loop on a fast disk, in a thread on a slow one and on a leader."""

import asyncio
import math
from collections.abc import Callable
from concurrent import futures
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from fencepost.cluster.ports import Clock

SLOW_S: Final = 0.0015
"""Above this mean duration, syncs move to a thread to free the loop. The handoff costs about 0.1 ms."""
FAST_S: Final = 0.0008  # below this mean, the loop flushes again
WEIGHT: Final = 0.1  # weight of the latest sync in the moving average


@dataclass(slots=True)
class _Running:
    """A flush in the thread. Its future's callback refers to it, so keeping the future would form a reference cycle."""

    flush: Callable[[], None]
    error: BaseException | None = None
    finished: asyncio.Event = field(default_factory=asyncio.Event)
    is_awaited: bool = False
    context: Context = field(default_factory=copy_context)  # has the voter's name for the log


class Flusher:
    """Runs flushes one at a time, in the loop or in a thread, whichever delays the loop less.

    Attributes:
        on_finished: called on the loop when a flush finishes that `run` no longer waits for.
        on_measured: called on the loop with each flush's duration in seconds.
    """

    def __init__(self, clock: Clock) -> None:
        """Create a one-thread executor. Flushes run in the event loop until they prove slow."""
        self._now_s = clock.mono_s
        self._executor = futures.ThreadPoolExecutor(max_workers=1, thread_name_prefix="flush")
        self._running: _Running | None = None
        self._mean_s = 0.0
        self.off_loop = False
        self.on_finished: Callable[[], None] = lambda: None
        self.on_measured: Callable[[float], None] = lambda _: None

    async def run(self, flush: Callable[[], None], patience_s: float = math.inf) -> None:
        """Start a flush unless it is running, and wait until it finishes or for about `patience_s`.

        After a timeout or cancellation, it continues in the thread.

        Raises:
            FailStop: the flush failed meanwhile.
        """
        if self._running is None or self._running.flush is not flush:
            if not self.off_loop and patience_s == math.inf:
                self.record_duration(self._run_timed(flush))
                return
            job = self._executor.submit(self._run_timed, flush)
            if not self.off_loop and futures.wait([job], SLOW_S).done:  # cheaper than a turn of the loop
                self.record_duration(job.result())
                return
            self._running = _Running(flush)
            job.add_done_callback(partial(self._notify_loop, asyncio.get_running_loop(), self._running))
        await self._wait(self._running, patience_s)

    async def _wait(self, running: _Running, patience_s: float) -> None:
        """Wait for the thread. `asyncio.wrap_future` and `asyncio.wait` would add a loop iteration to each commit."""
        running.is_awaited = True
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None if patience_s == math.inf else patience_s):
                    await running.finished.wait()
        finally:
            running.is_awaited = False
        if running.error is not None:
            raise running.error

    def _notify_loop(self, loop: asyncio.AbstractEventLoop, running: _Running, job: futures.Future[float]) -> None:
        with suppress(RuntimeError):  # the loop has closed, so nothing waits
            loop.call_soon_threadsafe(self._finish, running, job, context=running.context)

    def _finish(self, running: _Running, job: futures.Future[float]) -> None:
        if self._running is running:
            self._running = None
        running.error = job.exception()
        if running.error is None:
            self.record_duration(job.result())
        running.finished.set()
        if not running.is_awaited:
            self.on_finished()

    def record_duration(self, took_s: float) -> None:
        """Add one flush's duration to the mean, and decide whether later flushes run in a thread."""
        self._mean_s += WEIGHT * (took_s - self._mean_s)
        self.off_loop = self._mean_s > (FAST_S if self.off_loop else SLOW_S)
        self.on_measured(took_s)

    def _run_timed(self, flush: Callable[[], None]) -> float:
        """Run `flush` and return its duration in seconds."""
        began_s = self._now_s()
        flush()
        return self._now_s() - began_s

    async def close(self) -> None:
        """Shut down the executor, waiting for any flush in progress. Idempotent."""
        await asyncio.to_thread(self._executor.shutdown)
