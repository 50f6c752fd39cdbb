"""Where the ledger's blocking disk operations run: in a thread, or in the caller.

A *job* here is one such operation, usually a sync. Launches wait for syncs, so a runner must never report a job as done
before it has finished, or hide its error.
"""

import asyncio
import queue
import sqlite3
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Protocol

Job = Callable[[], None]
OnDone = Callable[[Exception | None], None]


class DiskRunner(Protocol):
    """Runs disk operations one at a time, in order."""

    def start(self, job: Job, on_done: OnDone) -> None:
        """Run `job`, then call `on_done` on the event loop with its I/O error or None, possibly before returning."""
        ...

    def close(self) -> None:
        """Block until no job is running. Idempotent."""
        ...


class InlineRunner:
    """Blocks the caller, for a process whose event loop has nothing else to do. Implements `DiskRunner`."""

    def start(self, job: Job, on_done: OnDone) -> None:
        on_done(_run(job))

    def close(self) -> None:
        """Do nothing: no job outlasts `start`."""


class DiskThread:
    """Implements `DiskRunner` with a daemon thread.

    An executor would refuse jobs at interpreter exit, when an embedded worker may still be draining.
    An exit during a job is like a crash: the job was not reported as done, so no launch has relied on it.
    The queue and thread classes are looked up on use, because gevent may replace them after this module is loaded.
    """

    def __init__(self) -> None:
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._serve, name="fencepost-ledger", daemon=True)
        self._thread.start()

    def start(self, job: Job, on_done: OnDone) -> None:
        """Queue a job behind the earlier ones. Call it on the event loop. After `close`, nothing would run the job."""
        self._jobs.put(partial(_run_and_notify, job, asyncio.get_running_loop(), on_done))

    def close(self) -> None:
        # None ends the thread, after the jobs ahead of it. The caller can then close the files that those jobs use.
        self._jobs.put(None)
        self._thread.join()

    def _serve(self) -> None:
        """Run the queued jobs in order, until `close`."""
        while True:
            job = self._jobs.get()
            if job is None:
                return
            job()


def _run_and_notify(job: Job, loop: asyncio.AbstractEventLoop, on_done: OnDone) -> None:
    """Run a job in this thread, then call `on_done` on the event loop, because the ledger is not thread-safe."""
    fault = _run(job)
    with suppress(RuntimeError):  # the loop has closed, so nothing waits
        loop.call_soon_threadsafe(on_done, fault)


def _run(job: Job) -> Exception | None:
    """Run a job and return its I/O error, if any. Raising it would end the thread, and leave the caller waiting."""
    try:
        job()
    except (OSError, sqlite3.Error) as fault:
        return fault
    return None
