"""Lets a worker coexist with gevent's monkey-patching, or refuses it if it comes too late."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final
lazy import asyncio  # a process that only loads definitions has no event loop

from fencepost.errors import InputError

LATE_PATCH_FIX: Final = (
    "gevent patched Python after Fencepost had started: remove `monkey.patch_all()` from the modules that tasks import,"
    " or patch first with `python -m gevent.monkey --module fencepost worker ...`"
)


def has_patched_threads() -> bool:
    """Return whether gevent has replaced the locks or queues through which native threads communicate."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and any(map(monkey.is_module_patched, ("threading", "queue")))


@contextmanager
def refusing_late_patches() -> Iterator[None]:
    """Raise InputError if the block patches threads. The worker would hang, or take jobs and never start them."""
    was_patched = has_patched_threads()
    yield
    if has_patched_threads() and not was_patched:
        raise InputError(LATE_PATCH_FIX)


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
