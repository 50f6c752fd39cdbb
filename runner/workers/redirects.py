"""Tracks the workers that keep polling a voter other than the owner, which shows that they cannot reach the owner."""

from typing import Final, NamedTuple

MIN_DURATION_S: Final = 3.0  # a worker normally follows a redirect at once
MAX_GAP_S: Final = 15.0  # exceeds a worker's longest backoff plus its connection timeouts


class _Streak(NamedTuple):
    owner: str
    first_mono_s: float
    last_mono_s: float


class Redirects:
    """The current series of redirects to one owner, per worker credential."""

    def __init__(self) -> None:
        self._streaks: dict[str, _Streak] = {}

    def record(self, credential: str, owner: str | None, mono_s: float) -> None:
        """Record a poll that was redirected to `owner`; without one, there is nobody to reach."""
        streak = self._streaks.pop(credential, None)
        if owner is not None:
            first_s = streak.first_mono_s if streak and _continues(streak, owner, mono_s) else mono_s
            self._streaks[credential] = _Streak(owner, first_s, mono_s)

    def persistent(self, owner: str | None, mono_s: float) -> list[str]:
        """Return the credentials that are still being redirected to `owner`, and have been for some time."""
        return sorted(
            credential
            for credential, streak in self._streaks.items()
            if _continues(streak, owner, mono_s) and streak.last_mono_s - streak.first_mono_s >= MIN_DURATION_S
        )


def _continues(streak: _Streak, owner: str | None, mono_s: float) -> bool:
    return streak.owner == owner and mono_s - streak.last_mono_s <= MAX_GAP_S
