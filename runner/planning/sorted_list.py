"""A sorted collection that is cheap to change anywhere, and to read from its start."""

from bisect import bisect_left, insort
from collections.abc import Iterator
from itertools import chain
from operator import itemgetter
from typing import Any, Final

MAX_BLOCK: Final = 1_000


class SortedList[T: tuple[Any, ...]]:
    """Distinct tuples in ascending order, kept in blocks so that a change moves at most `MAX_BLOCK` of them.

    A heap can remove only its top. Other removed items would stay in it, and every reader would pass over them again.
    """

    def __init__(self) -> None:
        self._blocks: list[list[T]] = []  # none is empty

    def __bool__(self) -> bool:
        """Return whether it has any item."""
        return bool(self._blocks)

    def __iter__(self) -> Iterator[T]:
        """Iterate in order. A change invalidates the iterator."""
        return chain.from_iterable(self._blocks)

    @property
    def first(self) -> T:
        return self._blocks[0][0]

    def add(self, item: T) -> None:
        if not self._blocks:
            self._blocks.append([item])
            return
        index = self._block_index(item)
        block = self._blocks[index]
        insort(block, item)
        if len(block) > MAX_BLOCK:
            half = len(block) // 2
            self._blocks[index : index + 1] = [block[:half], block[half:]]

    def remove(self, item: T) -> None:
        """Remove an item, which must be present."""
        index = self._block_index(item)
        block = self._blocks[index]
        removed = block.pop(bisect_left(block, item))
        assert removed == item, "only an item that was added is removed"
        if not block:
            del self._blocks[index]

    def _block_index(self, item: T) -> int:
        """Return the first block that does not end before an item, or else the last."""
        return bisect_left(self._blocks, item, hi=len(self._blocks) - 1, key=itemgetter(-1))
