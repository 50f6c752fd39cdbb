"""Lets the applies of a namespace take turns, so that each is checked against the result of the one before.

The owner finds copies and served periods before it proposes an apply, because that needs a calendar. Two applies that
were checked against the same state could each create one copy, or overlook a run at the other's time.

An application may also put a schedule for each of its customers at once. The *footprints* of those applies do not
conflict, so they do not wait for each other, and share commits.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

from fencepost.runner.management.deployment.footprint import Footprint


@dataclass
class _Namespace:
    """The unfinished applies of a namespace.

    Attributes:
        lock: held throughout by an apply without a footprint.
        exclusive_turns: how many of those have finished. Only they can link two names, which outdates a footprint.
        footprints: those of the other applies, each under an event that is set when it finishes.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    exclusive_turns: int = 0
    footprints: dict[asyncio.Event, Footprint] = field(default_factory=dict)

    def count_exclusive_turn(self) -> None:
        self.exclusive_turns += 1

    def find_conflicting(self, footprint: Footprint | None) -> list[asyncio.Event]:
        if footprint is None:
            return list(self.footprints)
        return [finished for finished, other in self.footprints.items() if footprint.conflicts_with(other)]


class NamespaceLocks:
    """One lock for each namespace that a request holds or awaits."""

    def __init__(self) -> None:
        self._namespaces = WeakValueDictionary[str, _Namespace]()

    @asynccontextmanager
    async def hold(
        self, names: frozenset[str], read_footprint: Callable[[], Awaitable[Footprint | None]]
    ) -> AsyncIterator[None]:
        """Wait for the earlier applies that conflict with this one, and make later ones wait during the block."""
        # A common order rules out a deadlock.
        namespaces = [self._namespaces.setdefault(name, _Namespace()) for name in sorted(names)]
        turns = [namespace.exclusive_turns for namespace in namespaces]
        # A read may have to wait. Under the lock, that would release a burst of applies one by one.
        footprint = await read_footprint()
        async with AsyncExitStack() as held:
            for namespace in namespaces:
                await held.enter_async_context(namespace.lock)
            if turns != [namespace.exclusive_turns for namespace in namespaces]:
                footprint = await read_footprint()
            earlier = [each for namespace in namespaces for each in namespace.find_conflicting(footprint)]
            if footprint is None:
                for namespace in namespaces:
                    held.callback(namespace.count_exclusive_turn)
            else:
                locks = held.pop_all()
                finished = asyncio.Event()
                held.callback(finished.set)
                for namespace in namespaces:
                    namespace.footprints[finished] = footprint
                    held.callback(namespace.footprints.pop, finished)
                await locks.aclose()
            for each in earlier:
                await each.wait()
            yield
