"""The clock and random source that are injected into the worker."""

from typing import Protocol


class Clock(Protocol):
    """Two clocks that are never compared with each other."""

    def mono_s(self) -> float:
        """Return monotonic seconds, including suspension (CLOCK_BOOTTIME). Not comparable between hosts."""
        ...

    def wall_ms(self) -> int:
        """Return this host's Unix time in milliseconds, which may step in either direction."""
        ...


class Randomness(Protocol):
    """The source of IDs and jitter, such as `random.SystemRandom`."""

    def random(self) -> float:
        """Return a float in [0, 1)."""
        ...

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of k random bits."""
        ...
