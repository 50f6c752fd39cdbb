"""Adaptive batch size for messages to the owner."""

from typing import Final

from fencepost.worker.protocol import MAX_ITEMS

LEAST: Final = 16


class Batch:
    """Shrinks batches after failures: an overloaded owner wastes its effort on a large batch that then times out.

    Attributes:
        limit: the maximum number of items in the next message.
    """

    def __init__(self) -> None:
        self.most = MAX_ITEMS

    def answered(self) -> None:
        """Double the limit after a successful request."""
        self.most = min(2 * self.most, MAX_ITEMS)

    def lost(self) -> None:
        """Halve the limit after a failed request."""
        self.most = max(self.most // 2, LEAST)
