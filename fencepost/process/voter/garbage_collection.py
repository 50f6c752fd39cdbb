"""Keeps garbage collection from costing a voter its leadership. It stops the event loop for about 1 µs per object."""

import asyncio
import gc
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final, NoReturn

YOUNG_OBJECTS: Final = 20_000
"""Allocations between collections."""
YOUNG_COLLECTIONS: Final = 0
"""Every second collection also examines the survivors of the previous one.

Python's default lets them pile up for twelve. A mass failure creates a million objects, which one pause would examine.
"""
MIDDLE_COLLECTIONS: Final = 300
"""After this many of those, or about twelve million allocations, a full collection examines every object."""
CHECK_EVERY_S: Final = 10.0


def limit_collection_pauses() -> None:
    """Exempt the imported objects from collections, and bound the objects that all but a full collection examine."""
    gc.freeze()
    # Python starts a full collection itself only if `announce_full_collections` has fallen far behind.
    gc.set_threshold(YOUNG_OBJECTS, YOUNG_COLLECTIONS, 2 * MIDDLE_COLLECTIONS)
    gc.enable()


async def announce_full_collections(long_work: Callable[[], AbstractAsyncContextManager[object]]) -> NoReturn:
    """Run each full collection inside `Node.long_work`, so that its pause starts no election."""
    while True:
        await asyncio.sleep(CHECK_EVERY_S)
        _, _, middle_collections = gc.get_count()
        if middle_collections >= MIDDLE_COLLECTIONS:
            async with long_work():
                gc.collect()
