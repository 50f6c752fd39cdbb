"""Generates idempotency keys."""

import secrets
import time

from fencepost.models.uuid7 import uuid7


def new_key() -> str:
    """Return a new idempotency key: a UUIDv7 of the current time, unique across threads and forks."""
    return uuid7(time.time_ns() // 1_000_000, secrets.SystemRandom())
