"""Encodes and decodes the column `schedules.spec`.

Indexes compare the text of its `target` to find the same work, so that stays sorted. If a dictionary in a task's arguments
has another order, the key `ordered_target` repeats the target in that order.

A row over 1,002 bytes takes a further page of 4 KiB, which SQLite reads whenever a search compares that row's key. An
ordinary schedule stays below that only without its defaults. The defaults of `ScheduleSpec`, `Retry` and `CatchUp` are
therefore part of the stored format.
"""

from typing import Final

import msgspec
from msgspec.structs import fields, replace

from fencepost.runner.schedule_spec import CatchUp, Retry, ScheduleSpec
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.frozen_target import has_order, ordered_bytes, target_bytes

_ORDERED_KEY: Final = b',"ordered_target":'
_DEFAULTS: Final = {
    kind: {field.name: field.default for field in fields(kind) if not field.required}
    for kind in (ScheduleSpec, Retry, CatchUp)
}


class _Order(msgspec.Struct):
    ordered_target: TaskTarget | None = None


_encoder: Final = msgspec.json.Encoder(order="deterministic")
_spec_decoder: Final = msgspec.json.Decoder(ScheduleSpec)
_order_decoder: Final = msgspec.json.Decoder(_Order)


def _without_defaults[T: (ScheduleSpec, Retry, CatchUp)](settings: T) -> T:
    """Return a copy that is fit only for encoding: each field that has its default is UNSET."""
    defaults = _DEFAULTS[type(settings)]
    return replace(settings, **{name: msgspec.UNSET for name in defaults if getattr(settings, name) == defaults[name]})


def encode_spec(spec: ScheduleSpec, *, ordered: bool, compact: bool = False) -> bytes:
    """Return the column's value. Unless `ordered`, it loses the order of dictionaries."""
    if compact:
        nested = {"retry": _without_defaults(spec.retry), "catch_up": _without_defaults(spec.catch_up)}
        spec = replace(_without_defaults(spec), **nested)
    encoded = _encoder.encode(spec)
    if not (ordered and has_order(spec.target)) or (target := ordered_bytes(spec.target)) == target_bytes(spec.target):
        return encoded
    return encoded.removesuffix(b"}") + _ORDERED_KEY + target + b"}"


def decode_spec(encoded: bytes) -> ScheduleSpec:
    spec = _spec_decoder.decode(encoded)
    target = _order_decoder.decode(encoded).ordered_target if _ORDERED_KEY in encoded else None
    return spec if target is None else replace(spec, target=target)
