"""The busy window: the time for which a leader has announced work that blocks the voters' event loops.

Inside it, followers do not count the leader's silence toward an election, and the leader does not count theirs toward
stepping down. It has no part in deciding a vote's validity or a commit. See Busy window in `cluster/DESIGN.md`.
"""

import math

from fencepost.cluster.ports import MAX_BUSY_S, LongWork


class BusyWindow:
    """A leader's announced work.

    Attributes:
        until_mono_s: when the window closes at the latest, or when it closed.
    """

    def __init__(self) -> None:
        self.until_mono_s = -math.inf
        self._expires_s: dict[LongWork, float] = {}  # of the work that is not done
        self._last_expiry_s = -math.inf

    def announce(self, work: LongWork, now_s: float) -> None:
        """Keep the window open until `work` is done, for at most `MAX_BUSY_S` from now."""
        self.until_mono_s = now_s + MAX_BUSY_S
        self._expires_s[work] = self.until_mono_s
        self._last_expiry_s = self.until_mono_s

    def renew(self, now_s: float) -> None:
        """Announce the unfinished work again after a trial, so that the followers get as long to apply it."""
        for work in self._expires_s:
            if not work.is_finished:
                self.announce(work, now_s)

    @property
    def has_work(self) -> bool:
        """Whether any announced work remains for `drop_done`."""
        return bool(self._expires_s)

    def drop_done(self, majority_applied_index: int, now_s: float) -> None:
        """Forget the work that is done or has expired, and close the window if none remains."""
        for work, expires_s in list(self._expires_s.items()):
            # A follower applies an entry after its commit, and is then silent for as long as the leader was.
            is_done = work.is_finished and work.entry_index <= majority_applied_index
            if is_done or expires_s <= now_s:
                del self._expires_s[work]
        self.until_mono_s = max(self._expires_s.values(), default=min(self.until_mono_s, now_s))

    def close(self, now_s: float) -> None:
        """Forget all work, because leadership has ended."""
        self._expires_s.clear()
        self.until_mono_s = min(self.until_mono_s, now_s)

    def remaining_ms(self, now_s: float) -> int:
        """Return the value of `Append.busy_ms`."""
        return round(1000 * max(self.until_mono_s - now_s, 0.0))

    def may_be_awaited(self, now_s: float) -> bool:
        """Whether a follower may still be waiting. It learns that the window has closed only from the next append."""
        return now_s < self._last_expiry_s
