"""Keeps an embedded worker's event loop to itself when gevent has turned its thread into a greenlet."""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def private_running_loop() -> Iterator[None]:
    """Hide the running loop from other greenlets, if the caller is one.

    asyncio records it per native thread. Every request would find it, and Django would then refuse their queries.
    """
    greenlet = sys.modules.get("greenlet")
    if greenlet is None or (own := greenlet.getcurrent()).parent is None:
        yield
        return
    hidden: asyncio.AbstractEventLoop | None = None
    is_active = True

    def swap_loops(event: str, origin_and_target: tuple[object, object]) -> None:
        nonlocal hidden
        if is_active and own in origin_and_target:
            visible = asyncio._get_running_loop()  # noqa: SLF001 - exported by asyncio, despite its name
            asyncio._set_running_loop(hidden)  # noqa: SLF001 - the same
            hidden = visible
        if previous is not None:
            previous(event, origin_and_target)

    previous = greenlet.settrace(swap_loops)
    try:
        yield
    finally:
        is_active = False
        if greenlet.gettrace() is swap_loops:  # otherwise a later tracer calls it
            greenlet.settrace(previous)
