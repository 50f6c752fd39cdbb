"""Round-robin interleaving, which shares a limit equally between namespaces."""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")


def round_robin(groups: Iterable[Iterable[T]]) -> Iterator[T]:
    """Lazily yield one item of each group in turn, until all are exhausted."""
    rotation = deque(map(iter, groups))
    while rotation:
        group = rotation.popleft()
        for item in group:
            rotation.append(group)
            yield item
            break
