"""Adaptive batch size for messages to the owner."""

from typing import Final

from fencepost.worker.protocol import MAX_ITEMS

MIN_ITEMS: Final = 16


class BatchSize:
    """Shrinks batches after failures: an overloaded owner wastes its effort on a large batch that then times out.

    Attributes:
        limit: the maximum number of items in the next message.
    """

    def __init__(self) -> None:
        """Start at the largest batch size, `MAX_ITEMS`."""
        self.limit = MAX_ITEMS

    def grow(self) -> None:
        """Double the limit after a successful request, up to `MAX_ITEMS`."""
        self.limit = min(2 * self.limit, MAX_ITEMS)

    def shrink(self) -> None:
        """Halve the limit after a failed request, down to `MIN_ITEMS`."""
        self.limit = max(self.limit // 2, MIN_ITEMS)
