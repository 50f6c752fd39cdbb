"""The ports that this process has reserved. The gate starts more clusters than there are base ports."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

HELD: list[int] = []
"""The descriptors of the sockets that hold them, oldest first."""


@contextmanager
def released_afterwards() -> Iterator[None]:
    """Release the ports that the block reserves."""
    earlier = len(HELD)
    try:
        yield
    finally:
        while len(HELD) > earlier:
            os.close(HELD.pop())
