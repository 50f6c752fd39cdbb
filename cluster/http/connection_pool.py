"""Shares a process's limit on open files among its listeners."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Protocol

GUARANTEED_CONNECTIONS: Final = 64
"""Kept for each listener, so that a fleet of workers cannot lock out the other voters or an operator."""


class PoolMember(Protocol):
    """A listener's connections, of which the waiting ones can be evicted."""

    @property
    def open_count(self) -> int: ...

    @property
    def waiting_count(self) -> int: ...

    def evict_waiting(self) -> bool: ...


class ConnectionPool:
    """Lets a busy listener use the connections that the others do not need.

    Attributes:
        per_listener: the most that one listener can have.
    """

    def __init__(self, total: int, listeners: int) -> None:
        self._guaranteed = min(GUARANTEED_CONNECTIONS, total // listeners)
        self._shared = total - listeners * self._guaranteed
        self._members: list[PoolMember] = []
        self._outgoing = 0
        self.per_listener = self._guaranteed + self._shared

    def join(self, member: PoolMember) -> None:
        self._members.append(member)

    def has_room(self, member: PoolMember) -> bool:
        """Return whether a listener can open another connection without an eviction."""
        return member.open_count < self._guaranteed or self.has_spare()

    def has_spare(self) -> bool:
        """Return whether one of the shared connections is unused."""
        borrowed = sum(max(each.open_count - self._guaranteed, 0) for each in self._members)
        return borrowed + self._outgoing < self._shared

    @contextmanager
    def outgoing(self) -> Iterator[None]:
        """Count a connection to another voter as one of the shared ones, during the block."""
        self._outgoing += 1
        try:
            yield
        finally:
            self._outgoing -= 1

    def donor_for(self, member: PoolMember) -> PoolMember:
        """Return the listener that must evict a connection for `member`: the borrower with the most waiting ones."""
        borrowers = (each for each in self._members if each.open_count > self._guaranteed)
        return max((member, *borrowers), key=lambda each: each.waiting_count)
