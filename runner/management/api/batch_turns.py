"""Lets one batch at a time into the owner's queue, so that many cannot fill it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary


class BatchTurns:
    """Credentials take turns: a batch waits for at most one batch of each other credential."""

    def __init__(self) -> None:
        self._shared = asyncio.Lock()
        self._by_account = WeakValueDictionary[str, asyncio.Lock]()

    @asynccontextmanager
    async def take(self, account: str) -> AsyncIterator[None]:
        async with self._by_account.setdefault(account, asyncio.Lock()), self._shared:
            yield
