"""UUIDv7, the format of idempotency keys and schedule IDs."""

import hashlib
import re
from typing import Final, Protocol

_VERSION: Final = 7
_CANONICAL: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}")


class RandomBits(Protocol):
    """A source of random bits, such as `random.Random`."""

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of `k` random bits."""


def uuid7(now_ms: int, randomness: RandomBits) -> str:
    """Return a UUIDv7: Unix milliseconds, then 74 random bits (RFC 9562, 5.7)."""
    high, low = randomness.getrandbits(12), randomness.getrandbits(62)
    return format_uuid((now_ms & (1 << 48) - 1) << 80 | _VERSION << 76 | high << 64 | 0b10 << 62 | low)


def format_uuid(value: int) -> str:
    """Return `str(UUID(int=value))`, which is slower."""
    text = f"{value:032x}"
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def uuid7_ms(text: str) -> int | None:
    """Return a canonical UUIDv7's timestamp; None for any other string."""
    return int(text[:8] + text[9:13], 16) if _CANONICAL.fullmatch(text) else None


def derive_key(key: str, value: str) -> str:
    """Derive a stable UUIDv7 for one item of a bulk action, with the timestamp of `key`."""
    digest = hashlib.sha256(f"{key} {value}".encode()).hexdigest()
    return f"{key[:15]}{digest[:3]}{key[18:20]}{digest[3:6]}-{digest[6:18]}"  # replaces only random bits
