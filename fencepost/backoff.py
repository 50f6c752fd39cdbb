"""Retry delays."""

from collections.abc import Callable, Iterator


def doubling_delays(first_s: float, max_s: float) -> Iterator[float]:
    """Yield `first_s`, and then twice the previous delay up to `max_s`, without end."""
    delay_s = first_s
    while True:
        yield delay_s
        delay_s = min(2 * delay_s, max_s)


class Backoff:
    """Exponential backoff. Jitter picks each delay between 50% and 100% of its nominal value."""

    def __init__(self, random: Callable[[], float], *, first_s: float, max_s: float) -> None:
        """`random` returns a number from 0 to 1."""
        self._random = random
        self._first_s = first_s
        self._max_s = max_s
        self.reset()

    def next_delay_s(self) -> float:
        return next(self._nominal_delays) * (0.5 + self._random() / 2)

    def reset(self) -> None:
        """Return to the initial delay."""
        self._nominal_delays = doubling_delays(self._first_s, self._max_s)
