"""The limits on a stored call. Voters enforce them, and `fencepost.call` checks them before anything is sent."""

import math
from typing import Final

import msgspec

from fencepost.worker.protocol.shared_defaults import defaults_bytes, without_defaults
from fencepost.worker.protocol.targets import TaskTarget

MAX_TARGET_BYTES: Final = 64 * 1024
"""The state machine checks this too, so it must never change."""
MAX_ARGUMENT_DEPTH: Final = 32


def find_unstorable(value: object, depth_left: int = MAX_ARGUMENT_DEPTH, *, allow_null: bool) -> str | None:
    """Return a message for excess nesting, or for a value that JSON, msgpack or, without `allow_null`, TOML lacks."""
    if isinstance(value, dict | list):
        if depth_left == 0:
            return f"nested deeper than {MAX_ARGUMENT_DEPTH} levels"
        for each in value.values() if isinstance(value, dict) else value:
            if problem := find_unstorable(each, depth_left - 1, allow_null=allow_null):
                return problem
    elif value is None and not allow_null:
        return "null is not allowed here; omit that key"
    elif isinstance(value, int) and not -(2**63) <= value < 2**64:
        return "an integer exceeds 64 bits; pass it as a string"
    elif isinstance(value, float) and not math.isfinite(value):
        return f"JSON cannot represent {value}; pass it as a string"
    return None


def find_oversized_arguments(call: TaskTarget) -> str | None:
    """Return a message if a call is too long in either encoding in which it is stored."""
    counted = without_defaults(call)
    size = max(len(msgspec.json.encode(counted)), len(msgspec.msgpack.encode(counted)))
    if size <= MAX_TARGET_BYTES:
        return None
    return f"they are longer than {MAX_TARGET_BYTES} bytes ({size}); store the data elsewhere, and pass its ID"


def find_oversized_defaults(call: TaskTarget) -> str | None:
    if defaults_bytes(call) <= MAX_TARGET_BYTES:
        return None
    return f"they are longer than {MAX_TARGET_BYTES} bytes; shorten the models' defaults"
