"""Lets the applies of a namespace take turns, so that each is checked against the result of the one before.

The owner finds copies and served periods before it proposes an apply, because that needs a calendar. Two applies that
were checked against the same state could each create one copy, or overlook a run at the other's time.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from weakref import WeakValueDictionary


class NamespaceLocks:
    """One lock for each namespace that a request holds or awaits."""

    def __init__(self) -> None:
        self._locks = WeakValueDictionary[str, asyncio.Lock]()

    @asynccontextmanager
    async def hold(self, namespaces: frozenset[str]) -> AsyncIterator[None]:
        """Wait for these namespaces, and hold them during the block."""
        async with AsyncExitStack() as held:
            for namespace in sorted(namespaces):  # a common order rules out a deadlock
                await held.enter_async_context(self._locks.setdefault(namespace, asyncio.Lock()))
            yield
