"""Runs the event loop of tasks, and passes work between it and the worker's loop, which may be the same one."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from functools import partial
from typing import Final

MAX_GATHER_S: Final = 0.02
"""How long a call waits for the end of an iteration of the tasks' loop, which another task may block."""


def call_on[*Ts](loop: asyncio.AbstractEventLoop, function: Callable[[*Ts], object], *args: *Ts) -> None:
    """Call a function now if `loop` is the running one, and otherwise as soon as that loop is free."""
    if loop is asyncio.get_running_loop():
        function(*args)
    else:
        loop.call_soon_threadsafe(function, *args)


class LoopBridge:
    """Like `call_on`, but passes all calls of one iteration of a loop to the other loop together.

    Waking the other thread for each would make the two take turns at the GIL, and would split the batches in which
    the worker stores and reports results.

    Attributes:
        tasks: the loop of the tasks. It may be the worker's own.
    """

    def __init__(self, tasks: asyncio.AbstractEventLoop) -> None:
        """Create it on the worker's loop."""
        self.tasks, self._worker = tasks, asyncio.get_running_loop()
        self._to_tasks, self._to_worker = _Lane(self._worker, tasks), _Lane(tasks, self._worker)

    def to_tasks[*Ts](self, function: Callable[[*Ts], object], *args: *Ts) -> None:
        """Call a function on the tasks' loop. Use it on the worker's."""
        if self.tasks is self._worker:
            function(*args)
        else:
            self._to_tasks.add(partial(function, *args))

    def to_worker[*Ts](self, function: Callable[[*Ts], object], *args: *Ts) -> None:
        """Call a function on the worker's loop, within `MAX_GATHER_S` even if the tasks' loop then blocks."""
        if self.tasks is self._worker:
            function(*args)
        elif self._to_worker.add(partial(function, *args)):
            self._worker.call_soon_threadsafe(self._worker.call_later, MAX_GATHER_S, self._collect_overdue)

    def _collect_overdue(self) -> None:
        if self._to_worker.is_gathering:
            self._worker.call_later(MAX_GATHER_S, self._collect_overdue)
        self._to_worker.deliver()


class _Lane:
    """The calls on their way from one loop to the other.

    Attributes:
        is_gathering: the source has yet to finish the iteration in which it added a call. Only its thread sets it.
    """

    def __init__(self, source: asyncio.AbstractEventLoop, target: asyncio.AbstractEventLoop) -> None:
        self._source, self._target = source, target
        self._calls = deque[tuple[Callable[[], object], Context]]()
        self.is_gathering = False

    def add(self, call: Callable[[], object]) -> bool:
        """Queue a call, which will run in a copy of the current context. Return whether it begins a batch."""
        self._calls.append((call, copy_context()))
        if self.is_gathering:
            return False
        self._source.call_soon(self._send)
        self.is_gathering = True
        return True

    def _send(self) -> None:
        self.is_gathering = False
        self._target.call_soon_threadsafe(self.deliver)

    def deliver(self) -> None:
        """Schedule the queued calls. Runs on the target."""
        while self._calls:
            call, context = self._calls.popleft()
            self._target.call_soon(call, context=context)


def run_on[T](loop: asyncio.AbstractEventLoop, coroutine: Coroutine[object, object, T]) -> Awaitable[T]:
    """Return the coroutine itself if `loop` is the running one. Otherwise start it there, and return its future."""
    if loop is asyncio.get_running_loop():
        return coroutine
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, loop))


def run_despite_escapes[T](
    loop: asyncio.AbstractEventLoop, future: asyncio.Future[T], on_escape: Callable[[BaseException], object]
) -> T:
    """Run a loop until a future is done, and resume it whenever it raises or is stopped before that.

    A signal handler can raise anything in it, and a callback SystemExit or KeyboardInterrupt.
    """
    while not future.done():
        try:
            loop.run_until_complete(future)
        except BaseException as fault:  # noqa: BLE001 - see above
            if not future.done():
                on_escape(fault)
    return future.result()
