"""Start delays that spread load.

The delay depends only on the schedule and the scheduled time, so every owner computes the same one. It does not change
the scheduled time that identifies the occurrence.
"""

import hashlib

from fencepost.runner.ids import format_timestamp


def start_ms(schedule_id: str, scheduled_for_ms: int, longest_ms: int, *, next_ms: int | None, window_ms: int) -> int:
    """Return the scheduled time plus a deterministic jitter, hashed from the occurrence and capped by three limits.

    Args:
        schedule_id: lower-case UUID.
        longest_ms: the schedule's jitter, or 0.
        next_ms: the next occurrence, if any; the start is strictly before it.
        window_ms: the catch-up window.
    """
    max_delay_ms = min(longest_ms, window_ms)
    if next_ms is not None:
        max_delay_ms = min(max_delay_ms, next_ms - scheduled_for_ms - 1)
    return scheduled_for_ms + _occurrence_hash(schedule_id, scheduled_for_ms) % (max(0, max_delay_ms) + 1)


def _occurrence_hash(schedule_id: str, scheduled_for_ms: int) -> int:
    """Hash an occurrence to 256 bits, which makes modulo bias negligible. Never change it: all releases must agree."""
    text = f"jitter/{schedule_id}/{format_timestamp(scheduled_for_ms)}"
    return int.from_bytes(hashlib.sha256(text.encode()).digest(), "big")
