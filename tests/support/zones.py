"""Synthetic time zone rules, to stand in for different tzdata releases."""

import struct
from functools import lru_cache
from io import BytesIO
from zoneinfo import ZoneInfo


@lru_cache(maxsize=64)
def zone_with(offset_s, *transitions):
    """Build a zone from its initial offset and (Unix time, new offset) pairs, as a version 1 TZif file (RFC 8536)."""
    transitions = ((0, offset_s), *transitions)
    count = len(transitions)
    header = struct.pack(">4s16x6l", b"TZif", 0, 0, 0, count, count, 4)
    times = b"".join(struct.pack(">l", at_s) for at_s, _ in transitions)
    types = b"".join(struct.pack(">lBB", offset, 0, 0) for _, offset in transitions)
    return ZoneInfo.from_file(BytesIO(header + times + bytes(range(count)) + types + b"ZZZ\0"))
