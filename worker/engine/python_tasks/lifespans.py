"""Enters and leaves the application's `lifespan` functions, wherever tasks run. Imports no Linux-only code."""

import asyncio
import contextvars
import threading
from collections.abc import Callable, Collection
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Final

from fencepost.worker.engine.python_tasks.task_result import describe_exception
from fencepost.worker.task import Function, detached, registered_lifespans
from fencepost.worker.task_logger import task_logger

EXIT_S: Final = 10.0
"""How long all lifespans together may take to exit."""
_POLL_S: Final = 0.1

_abandoned: Final[set[asyncio.Task[None]]] = set()
"""The event loop refers to its tasks only weakly."""


class LifespanFailed(RuntimeError):
    """A lifespan raised. Its exception is the cause."""


class Lifespans:
    """The lifespans that are registered when this is created. Use it once, from one event loop.

    One asyncio task enters and leaves them all, as task groups and cancel scopes require.

    Attributes:
        failure: the first exception on entry or exit.
        has_async: one of those that were entered needs the event loop.
        on_crash: called if one fails or is cancelled while it is in use, as when its task group has a failed member.
    """

    def __init__(self) -> None:
        self.failure: LifespanFailed | None = None
        self.has_async = False
        self.on_crash: Callable[[LifespanFailed], object] = lambda _: None
        self._functions = registered_lifespans()
        self._holder: asyncio.Task[None] | None = None
        self._entered, self._released = asyncio.Event(), asyncio.Event()
        self._running_calls: Collection[object] = ()

    def __bool__(self) -> bool:
        return bool(self._functions)

    @property
    def is_open(self) -> bool:
        return self._entered.is_set() and self._holder is not None and not self._holder.done()

    async def enter(self, is_stopping: Callable[[], bool] = lambda: False) -> None:
        """Enter them in registration order. Give up once `is_stopping`, after which the caller must run no task.

        Raises:
            LifespanFailed: the earlier ones have been left again.
        """
        if not self._functions or is_stopping():
            return
        with detached():
            holder = self._holder = asyncio.get_running_loop().create_task(self._hold(), name="fencepost-lifespan")
        entered = asyncio.ensure_future(self._entered.wait())
        try:
            while not (entered.done() or holder.done() or is_stopping()):
                await asyncio.wait([entered, holder], timeout=_POLL_S, return_when=asyncio.FIRST_COMPLETED)
        finally:
            entered.cancel()
            if not self._entered.is_set():
                holder.cancel()
                await self.leave()
        if self.failure is not None:
            raise self.failure
        if not self.is_open and not is_stopping():
            raise LifespanFailed("a lifespan was cancelled while it started")

    async def leave(self, running_calls: Collection[object] = ()) -> None:
        """Leave them in reverse order, and log any failure. Idempotent.

        Args:
            running_calls: the live set of tasks. If some did not stop, return at once, and leave after they have.
        """
        holder, self._running_calls = self._holder, running_calls
        if holder is None or holder.done() or self._released.is_set():
            return
        self._released.set()
        _abandoned.add(holder)
        holder.add_done_callback(_abandoned.discard)
        if running_calls:
            return
        await asyncio.wait([holder], timeout=EXIT_S)
        if not holder.done():
            task_logger().error("a lifespan has not exited after %.0f s, and is cancelled", EXIT_S)
            holder.cancel()

    async def _hold(self) -> None:
        opened: list[tuple[Function, AbstractAsyncContextManager[object]]] = []
        try:
            for function in self._functions:
                if (manager := await self._enter_one(function)) is None:
                    return
                opened.append((function, manager))
            self._entered.set()
            await self._released.wait()
            while self._running_calls:  # noqa: ASYNC110 - rare, and the set has no notifications
                await asyncio.sleep(_POLL_S)
        finally:
            while opened:
                await self._leave_one(*opened.pop())
            if self._entered.is_set() and not self._released.is_set():
                self.on_crash(self.failure or LifespanFailed("the lifespans were cancelled while in use"))

    async def _enter_one(self, function: Function) -> AbstractAsyncContextManager[object] | None:
        """Return the entered manager, or None after a failure."""
        try:
            manager = _as_async(function())
            await manager.__aenter__()
        except asyncio.CancelledError:
            raise
        except BaseException as fault:  # noqa: BLE001 - SystemExit in an asyncio task would stop the event loop
            self._record_failure(function, "failed to start", fault)
            return None
        self.has_async |= not isinstance(manager, _InThread)
        return manager

    async def _leave_one(self, function: Function, manager: AbstractAsyncContextManager[object]) -> None:
        """Pass no exception, so that the code after a `yield` runs even without `finally`."""
        try:
            await manager.__aexit__(None, None, None)
        except asyncio.CancelledError:
            pass  # the others still get their turn
        except BaseException as fault:  # noqa: BLE001 - as in `_enter_one`
            task_logger().error("%s", self._record_failure(function, "failed", fault), exc_info=fault)

    def _record_failure(self, function: Function, what: str, fault: BaseException) -> LifespanFailed:
        name = getattr(function, "__qualname__", type(function).__name__)
        failure = LifespanFailed(f"lifespan {name} {what}: {describe_exception(fault)}")
        failure.__cause__ = fault
        self.failure = self.failure or failure
        return failure


def _as_async(manager: Any) -> AbstractAsyncContextManager[object]:  # noqa: ANN401 - whatever the function returned
    if isinstance(manager, AbstractAsyncContextManager):
        return manager
    if isinstance(manager, AbstractContextManager):
        return _InThread(manager)
    raise TypeError(f"it must return a context manager, not {type(manager).__name__}")


class _InThread:
    """Enters and leaves a plain context manager in one thread of its own. It may block, or use Django's ORM."""

    def __init__(self, manager: AbstractContextManager[object]) -> None:
        self._manager = manager
        self._entered, self._exited = Future[None](), Future[None]()
        self._released = threading.Event()
        for each in (self._entered, self._exited):
            each.set_running_or_notify_cancel()  # cancelling the wait cannot stop the thread

    async def __aenter__(self) -> None:
        context = contextvars.copy_context()
        threading.Thread(target=context.run, args=(self._run,), name="fencepost-lifespan", daemon=True).start()
        try:
            await asyncio.wrap_future(self._entered)
        except asyncio.CancelledError:
            self._released.set()
            raise

    async def __aexit__(self, *_: object) -> None:
        self._released.set()
        await asyncio.wrap_future(self._exited)

    def _run(self) -> None:
        pending = self._entered
        try:
            with self._manager:
                pending = self._exited
                self._entered.set_result(None)
                self._released.wait()
        except BaseException as fault:  # noqa: BLE001 - the waiter reports it
            pending.set_exception(fault)
        else:
            pending.set_result(None)


class BackgroundLoop:
    """Runs an idle event loop in another thread during a block."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._thread = threading.Thread(target=loop.run_forever, name="fencepost-loop", daemon=True)

    def __enter__(self) -> None:
        with detached():
            self._loop.call_soon_threadsafe((is_running := threading.Event()).set)
            self._thread.start()
        is_running.wait()

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
