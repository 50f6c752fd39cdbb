"""Adapts a synchronous decorator around an `async def` task.

Such a wrapper either returns the coroutine or runs it to completion, as with `asyncio.run`. Only calling it shows
which, so it is called in a thread, where both work.
"""

import asyncio
import contextvars
import inspect
from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.worker.task import Function

_NEEDS_LOOP: Final = frozenset(
    {"create_task", "current_task", "ensure_future", "gather", "get_event_loop", "get_running_loop", "shield"}
)
_RUNS_LOOP: Final = frozenset({"run", "run_until_complete"})


def adapt_wrapper(wrapper: Function) -> Function:
    """Return an `async def` that calls the wrapper, in a thread unless it needs the loop, and awaits any awaitable."""
    on_loop = _needs_loop(inspect.unwrap(wrapper, stop=_needs_loop))

    async def adapted(*args: object, **kwargs: object) -> object:
        """Call the wrapper, in a thread unless `on_loop`, and await its result if it is awaitable."""
        call = partial(wrapper, *args, **kwargs)
        value = call() if on_loop else await _call_in_thread(call)
        return await value if inspect.isawaitable(value) else value

    return adapted


def _needs_loop(function: Function) -> bool:
    """Guess from the names in its code whether a synchronous wrapper needs the running event loop."""
    names = set(getattr(getattr(function, "__code__", None), "co_names", ()))
    return not inspect.iscoroutinefunction(function) and bool(names & _NEEDS_LOOP) and not names & _RUNS_LOOP


async def _call_in_thread(call: Callable[[], object]) -> object:
    """Run `call` in a thread and copy its context variables back. Even if cancelled, wait: it may complete the work.

    The cancellation is re-raised only if `call` returns a coroutine, which is then closed.
    """
    context = contextvars.copy_context()

    def run() -> object:
        """Run `call` in `context`; convert StopIteration, which a future cannot carry, to RuntimeError."""
        try:
            return context.run(call)
        except StopIteration as fault:  # an asyncio future cannot hold it
            raise RuntimeError("the task raised StopIteration") from fault

    future = asyncio.get_running_loop().run_in_executor(None, run)
    cancelled = False
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError:
            cancelled = True
    value = future.result()
    if cancelled and inspect.iscoroutine(value):
        value.close()
        raise asyncio.CancelledError
    for variable, content in context.items():
        variable.set(content)
    return value
