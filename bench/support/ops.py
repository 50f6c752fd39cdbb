"""The compare-and-set workload for both systems: create a cell if it is absent.

Keys are time-ordered like run IDs. Keys and values are the size of a permit's.
"""

import time
from collections.abc import Iterator
from itertools import count
from typing import Final

from bench.support.cells import ABSENT, CompareAndSet

VALUE: Final = b"worker-1" + bytes(range(32)) + b"\x01"


def creations() -> Iterator[CompareAndSet]:
    """Endlessly yield operations that each create a new cell; keys count up from the current time in nanoseconds."""
    for n in count(time.time_ns()):
        yield CompareAndSet(b"permit/" + n.to_bytes(8, "big") + b"/1", ABSENT, VALUE)
