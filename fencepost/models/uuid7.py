"""UUIDv7, the format of idempotency keys and schedule IDs."""

from typing import Final, Protocol
from uuid import UUID

_VERSION: Final = 7


class RandomBits(Protocol):
    """A source of random bits, such as `random.Random`."""

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of `k` random bits."""


def uuid7(now_ms: int, randomness: RandomBits) -> str:
    """Return a UUIDv7: Unix milliseconds, then 74 random bits (RFC 9562, 5.7)."""
    high, low = randomness.getrandbits(12), randomness.getrandbits(62)
    return str(UUID(int=(now_ms & (1 << 48) - 1) << 80 | _VERSION << 76 | high << 64 | 0b10 << 62 | low))


def uuid7_ms(text: str) -> int | None:
    """Return a canonical UUIDv7's timestamp; None for any other string."""
    try:
        found = UUID(text)
    except ValueError:
        return None
    return found.int >> 80 if str(found) == text and found.version == _VERSION else None
