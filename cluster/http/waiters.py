"""Requests that ask to be held, with `Prefer: wait=SECONDS` (RFC 7240), and their quota.

Waiting is a preference. A request beyond the quota is answered at once, and its sender falls back to polling.
"""

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

MAX_WAIT_S: Final = 5.0
"""With the confirmation of leadership, this fits in the timeout of a relayed request."""
CONNECTIONS_PER_WAITER: Final = 8
"""Workers may use three quarters of a voter's connections, and a relayed waiter needs two."""

_WAIT: Final = re.compile(r'(?:^|,)\s*wait\s*=\s*"?([0-9]+(?:\.[0-9]+)?)"?\s*(?:$|[,;])', re.IGNORECASE)


def preferred_wait_s(prefer: str) -> float:
    """Return the seconds in a Prefer header, up to `MAX_WAIT_S`. As the RFC demands, anything else is ignored."""
    found = _WAIT.search(prefer)
    return 0.0 if found is None else min(float(found[1]), MAX_WAIT_S)


class WaiterQuota:
    """Limits a server's held requests. One caller may have half of them."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._total = 0
        self._per_caller = Counter[str]()

    def has_room(self, caller: str) -> bool:
        return self._total < self._limit and self._per_caller[caller] < self._limit // 2

    @contextmanager
    def admitted(self, caller: str) -> Iterator[None]:
        """Count a held request during the block."""
        self._total += 1
        self._per_caller[caller] += 1
        try:
            yield
        finally:
            self._total -= 1
            self._per_caller[caller] -= 1
            if not self._per_caller[caller]:
                del self._per_caller[caller]
