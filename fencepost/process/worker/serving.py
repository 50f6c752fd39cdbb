"""`fencepost.serving`: starts and stops an embedded worker from asynchronous or synchronous code."""

import asyncio
import atexit
import contextvars
import os
import platform
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AsyncContextDecorator, AsyncExitStack, contextmanager
from pathlib import Path
from typing import Final, override

from fencepost.cluster.errors import Unfit
from fencepost.process.worker.green_threads import private_running_loop
from fencepost.worker.deferred_imports import run_deferred_imports
from fencepost.worker.engine.python_tasks.loops import run_despite_escapes
from fencepost.worker.engine.python_tasks.task_log import IN_TASK_PROCESS

if platform.system() != "Windows":
    from fencepost.process.worker.embedded import run_embedded

# `atexit` handlers run after thread pools have stopped accepting jobs, which would fail the tasks being drained.
_before_exit: Final = getattr(threading, "_register_atexit", atexit.register)


def serving(
    config: str | Path | None = None, *, on_failure: Callable[[BaseException], object] | None = None
) -> EmbeddedWorker:
    """Return a worker for this application's tasks. Run it with `async with`, `with` or `start()`.

    Any number of processes can share one configuration; each becomes a separate worker.

    Args:
        config: a `worker.toml`, whose `serves` and `users` are ignored. Default: the settings in
            `$FENCEPOST_WORKER_SECRET`.
        on_failure: called on the worker's event loop, with the error, if the worker stops unexpectedly.
    """
    return EmbeddedWorker(config, on_failure)


class EmbeddedWorker(AsyncContextDecorator):
    """A worker inside an application. `async with` uses the current event loop; `with` and `start` use a thread.

    Entering yields None, not the worker, so that it can be a Starlette lifespan. Starting raises if the configuration
    or a task is invalid, no task is registered, the data directory is unusable, or a lifespan fails.

    Attributes:
        error: why the worker stopped unexpectedly; otherwise None.
    """

    def __init__(self, config: str | Path | None, on_failure: Callable[[BaseException], object] | None) -> None:
        """Create a stopped worker; the configuration is not read until it starts."""
        self.error: BaseException | None = None
        self._config = config
        self._on_failure = on_failure
        self._pid: int | None = None  # a forked child inherits this object, but not the worker
        self._stack = AsyncExitStack()
        self._hands_over = False
        self._thread: _WorkerThread | None = None

    @property
    def running(self) -> bool:
        """Whether the worker is running in this process. It keeps running while the cluster is unreachable."""
        return self._pid == os.getpid() and self.error is None

    def start(self) -> None:
        """Start the worker in a background thread. It drains at `stop` or at normal interpreter exit.

        Blocks until the worker is ready, and raises any startup error. Does nothing in an isolated task's process.
        """
        if IN_TASK_PROCESS.is_set():
            return
        run_deferred_imports(is_embedded=True)  # this thread may hold the lock of a module that the tasks import
        thread = _WorkerThread(self)
        thread.start()
        try:
            thread.ready.result()
        except BaseException:
            thread.drain()
            raise
        self._thread = thread
        _before_exit(thread.drain)

    def stop(self, *, hand_over: bool = False) -> None:
        """Drain the worker that `start` started: wait for running tasks, then cancel the rest. Idempotent.

        Args:
            hand_over: only this process is being replaced, so leave isolated tasks running for the next one.
        """
        self._hands_over = hand_over
        if self._thread is not None:
            self._thread.drain()

    def __enter__(self) -> None:
        """Start the worker in a background thread."""
        self.start()

    def __exit__(self, *_: object) -> None:
        """Drain the worker, blocking until it has stopped."""
        self.stop()

    async def __aenter__(self) -> None:
        """Start the worker on the running event loop; raise RuntimeError if it is already started."""
        if self._pid is not None:
            raise RuntimeError("this worker is already started; stop it first, or call serving() again")
        if platform.system() == "Windows":
            raise Unfit("workers do not run on Windows; run this application in WSL, or test it with fencepost.testing")
        self.error, self._hands_over = None, False
        if not isinstance(threading.current_thread(), _WorkerThread):
            run_deferred_imports(is_embedded=True)
        await self._stack.enter_async_context(
            run_embedded(self._config, self._record_failure, lambda: self._hands_over)
        )
        self._pid = os.getpid()

    async def __aexit__(self, *_: object) -> None:
        """Stop the worker and wait for it to shut down; it can then be started again."""
        try:
            await self._stack.aclose()
        finally:
            self._pid = None

    def _record_failure(self, error: BaseException) -> None:
        """Store the error and call the application's failure callback, if any."""
        self.error = error
        if self._on_failure is not None:
            self._on_failure(error)


class _WorkerThread(threading.Thread):
    """Runs a worker on a private event loop."""

    def __init__(self, worker: EmbeddedWorker) -> None:
        """Create the daemon thread without starting it, and record the PID to detect a later fork."""
        super().__init__(name="fencepost-worker", daemon=True)
        self.ready = Future[None]()
        self._worker = worker
        self._pid = os.getpid()
        self._starter_context = contextvars.copy_context()  # its tasks inherit it, as those of any other worker do
        self._until_cancelled = Future[None]()
        self._drained = threading.Event()

    @override
    def run(self) -> None:
        """Run the worker on a new event loop, passing a startup error to `ready` and a later one to its `error`."""
        try:
            with private_running_loop(), asyncio.Runner() as runner:
                serving = runner.get_loop().create_task(self._serve(), context=self._starter_context)
                run_despite_escapes(runner.get_loop(), serving, self._stop_after_escape)
        except BaseException as error:
            if self.ready.done():
                self._worker.error = self._worker.error or error
                raise
            self.ready.set_exception(error)
        finally:
            self._drained.set()

    def _stop_after_escape(self, fault: BaseException) -> None:
        self._until_cancelled.cancel()
        self._worker._record_failure(fault)  # noqa: SLF001 - this module's own class

    async def _serve(self) -> None:
        """Start the worker, resolve `ready`, and stop the worker when `drain` is called."""
        async with self._worker:
            self.ready.set_result(None)
            await asyncio.wait([asyncio.wrap_future(self._until_cancelled)])
        self._drained.set()  # closing the loop waits for tasks that ignore cancellation; `drain` must not

    def drain(self) -> None:
        """Request shutdown and wait for it, unless called from this thread. Does nothing in a forked child."""
        if self._pid == os.getpid():
            self._until_cancelled.cancel()
            if threading.current_thread() is not self and not self._drained.is_set():
                with _deferring_sigterm():
                    self._drained.wait()


@contextmanager
def _deferring_sigterm() -> Iterator[None]:
    """Deliver SIGTERM only after the block. A handler that calls `sys.exit` would otherwise abandon the drain."""
    handler = signal.getsignal(signal.SIGTERM)
    if handler is None or threading.current_thread() is not threading.main_thread():  # it could not be restored
        yield
        return
    received: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: received.append(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, handler)
        if received:
            signal.raise_signal(signal.SIGTERM)
