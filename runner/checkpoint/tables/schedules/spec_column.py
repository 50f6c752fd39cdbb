"""Encodes and decodes the column `schedules.spec`.

Indexes compare the text of its `target` to find the same work, so that stays sorted. If a dictionary in a task's arguments
has another order, the key `ordered_target` repeats the target in that order.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.frozen_target import ordered_bytes, target_bytes

_ORDERED_KEY: Final = b',"ordered_target":'


class _Order(msgspec.Struct):
    ordered_target: TaskTarget | None = None


_encoder: Final = msgspec.json.Encoder(order="deterministic")
_spec_decoder: Final = msgspec.json.Decoder(ScheduleSpec)
_order_decoder: Final = msgspec.json.Decoder(_Order)


def encode_spec(spec: ScheduleSpec, *, ordered: bool) -> bytes:
    """Return the column's value. Unless `ordered`, it loses the order of dictionaries."""
    encoded = _encoder.encode(spec)
    if not ordered or (target := ordered_bytes(spec.target)) == target_bytes(spec.target):
        return encoded
    return encoded.removesuffix(b"}") + _ORDERED_KEY + target + b"}"


def decode_spec(encoded: bytes) -> ScheduleSpec:
    spec = _spec_decoder.decode(encoded)
    target = _order_decoder.decode(encoded).ordered_target if _ORDERED_KEY in encoded else None
    return spec if target is None else replace(spec, target=target)
