"""Tracks the workers that keep polling a voter other than the owner, which shows that they cannot reach the owner."""

from typing import Final, NamedTuple

from fencepost.runner.workers.registry import MAX_INSTANCES
from fencepost.worker.protocol import Poll

MIN_DURATION_S: Final = 3.0  # a worker normally follows a redirect at once
MAX_GAP_S: Final = 15.0  # exceeds a worker's longest backoff plus its connection timeouts


class Streak(NamedTuple):
    """A series of a worker's requests that were not served.

    Attributes:
        cause: the owner to which they were redirected, or why the latest was refused.
        epoch: for redirects, that of the last response that the worker received.
    """

    cause: str
    first_mono_s: float
    last_mono_s: float
    epoch: int = 0

    def is_current(self, mono_s: float) -> bool:
        return mono_s - self.last_mono_s <= MAX_GAP_S

    def is_persistent(self, mono_s: float) -> bool:
        return self.is_current(mono_s) and self.last_mono_s - self.first_mono_s >= MIN_DURATION_S


class Redirects:
    """Each worker process's current series of redirects to one owner. Any new process may need one redirect."""

    def __init__(self) -> None:
        self._streaks: dict[str, dict[str, Streak]] = {}  # by credential and incarnation, the least recent first

    def record(self, credential: str, poll: Poll, owner: str | None, mono_s: float) -> None:
        """Record a poll that was redirected to `owner`; without one, there is nobody to reach."""
        streaks = self._streaks.setdefault(credential, {})
        streak = streaks.pop(poll.incarnation, None)
        while (oldest := next(iter(streaks), None)) is not None and not _continues(streaks[oldest], owner, mono_s):
            del streaks[oldest]
        is_exiting = poll.leaves and all(row.phase in {"ended", "gone"} for row in poll.held)
        if owner is None or is_exiting or len(streaks) >= MAX_INSTANCES:
            return
        if streak is not None and _continues(streak, owner, mono_s) and streak.epoch == poll.epoch:
            streaks[poll.incarnation] = streak._replace(last_mono_s=mono_s)
        else:
            streaks[poll.incarnation] = Streak(owner, mono_s, mono_s, poll.epoch)

    def persistent(self, owner: str | None, mono_s: float) -> list[str]:
        """Return the credentials of the processes that are still being redirected to `owner`, and have been for some time."""
        return sorted(
            {
                credential
                for credential, streaks in self._streaks.items()
                for streak in streaks.values()
                if streak.cause == owner and streak.is_persistent(mono_s)
            }
        )


def _continues(streak: Streak, owner: str | None, mono_s: float) -> bool:
    return streak.cause == owner and streak.is_current(mono_s)
