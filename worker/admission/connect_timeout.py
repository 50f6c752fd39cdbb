"""Decides how long a worker waits for a connection to a voter, including the TLS handshake."""

from math import inf
from typing import Final

TIMEOUTS_S: Final = (2.0, 2.0, 4.0, 8.0)
"""By the number of recent timeouts. One is expected when a voter's host fails. Voters allow a handshake 10 s."""
STARTUP_TIMEOUT_S: Final = 1.0
"""Until the first timeout of a starting worker, which cannot know yet which of several voters hangs."""
RECENT_S: Final = 300.0


class ConnectTimeout:
    """A timeout that is short, to skip a failed voter quickly, and that grows while connections keep timing out.

    A host that is short of CPU would otherwise abandon every handshake half done, and the retries would keep it
    overloaded. A success does not reset the timeout, because the next handshake is likely to take as long.
    """

    def __init__(self) -> None:
        self._count, self._last_mono_s = 0, -inf

    def seconds(self, mono_s: float, *, is_starting: bool) -> float:
        if is_starting and self._last_mono_s == -inf:
            return STARTUP_TIMEOUT_S
        return TIMEOUTS_S[min(self._recent_count(mono_s), len(TIMEOUTS_S) - 1)]

    def record_timeout(self, mono_s: float) -> None:
        self._count, self._last_mono_s = self._recent_count(mono_s) + 1, mono_s

    def record_no_owner(self) -> None:
        """Reset the timeout: during an election, waiting longer for failed voters only delays finding the winner."""
        self._count = 0

    def _recent_count(self, mono_s: float) -> int:
        return self._count if mono_s - self._last_mono_s < RECENT_S else 0
