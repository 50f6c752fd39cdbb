"""Runs the event loop of tasks, and passes work between it and the worker's loop, which may be the same one."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine


def call_on[*Ts](loop: asyncio.AbstractEventLoop, function: Callable[[*Ts], object], *args: *Ts) -> None:
    """Call a function now if `loop` is the running one, and otherwise as soon as that loop is free."""
    if loop is asyncio.get_running_loop():
        function(*args)
    else:
        loop.call_soon_threadsafe(function, *args)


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
