"""Retry delays."""

from fencepost.worker.ports import Randomness


class Backoff:
    """Exponential backoff. Jitter picks each delay between 50% and 100% of its nominal value."""

    def __init__(self, randomness: Randomness, *, first_s: float, max_s: float) -> None:
        self._randomness = randomness
        self._first_s = first_s
        self._max_s = max_s
        self._next_s = first_s

    def next_delay_s(self) -> float:
        """Return a random 50-100% of the current delay, then double that delay up to the maximum."""
        delay_s = self._next_s * (0.5 + self._randomness.random() / 2)
        self._next_s = min(self._next_s * 2, self._max_s)
        return delay_s

    def reset(self) -> None:
        """Return to the initial delay."""
        self._next_s = self._first_s
