"""Wakes held reads when a command changes a row that they wait for."""

import asyncio
from collections.abc import Collection, Iterable


class RowWaiters:
    """The held reads of one epoch, by the keys of `OpResult.changed`."""

    def __init__(self) -> None:
        self._by_key: dict[str, set[asyncio.Event]] = {}

    async def wait(self, keys: Collection[str]) -> None:
        """Wait until one of these distinct keys is woken."""
        changed = asyncio.Event()
        for key in keys:
            self._by_key.setdefault(key, set()).add(changed)
        try:
            await changed.wait()
        finally:
            for key in keys:
                self._by_key[key].remove(changed)
                if not self._by_key[key]:
                    del self._by_key[key]

    def wake(self, keys: Iterable[str]) -> None:
        if not self._by_key:
            return
        for key in keys:
            for changed in self._by_key.get(key, ()):
                changed.set()

    def wake_all(self) -> None:
        self.wake(self._by_key)
