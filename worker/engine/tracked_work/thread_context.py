"""Keeps an attempt's context variables out of the threads that it starts, on a Python whose threads inherit them.

Any thread may turn out to serve later attempts, as those of a pool do. It would give them the first attempt's run, log
fields and database session.
"""

import sys
import threading
from contextvars import Context, copy_context
from functools import cache, wraps
from typing import Any

from fencepost.worker.task import CURRENT_RUN, CURRENT_TRACKER


@cache
def install() -> None:
    """Give an empty context to each thread that a task, hook or lifespan starts without one."""
    if not sys.flags.thread_inherit_context:
        return
    original = threading.Thread.start

    @wraps(original)
    def start(thread: Any) -> None:  # noqa: ANN401 - its context is private
        # Calling `original` in an empty context instead would hide the caller from tracing libraries that wrap it.
        if thread._context is None and _belongs_to_task():  # noqa: SLF001 - only the constructor takes one
            thread._context = context = Context()  # noqa: SLF001 - the same
            context.run(CURRENT_RUN.set, None)
        original(thread)

    threading.Thread.start = start  # type: ignore[assignment,method-assign]  # patched for the whole process


def _belongs_to_task() -> bool:
    """The run is set, to None, also in `detached` and in a task's threads. An executor's job has only the tracker."""
    return CURRENT_RUN in copy_context() or CURRENT_TRACKER.get() is not None
