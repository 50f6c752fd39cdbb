"""Frozen targets: their one spelling in bytes, and the digest that names it. Owner and worker believe only what fits it."""

import hashlib
from typing import Final

import msgspec

from fencepost.worker.protocol.targets import CommandTarget, Target

NOT_ITS_OWN: Final = (
    "its target does not fit the digest that its claim binds: bytes have changed since it was frozen, or this program is"
    " too old to know all of it"
)
UNREADABLE: Final = CommandTarget(argv=("unreadable",))
"""Stands for a target that this program cannot read. It fits the digest of no other, so it is never launched."""

_encoder = msgspec.json.Encoder(order="deterministic")


def target_bytes(target: Target) -> bytes:
    """Return the target as it is stored: JSON with sorted keys behind the fields in their order, so that equal targets have equal bytes."""
    return _encoder.encode(target)


def target_digest(target: Target) -> str:
    """Return lower-case hex sha256 of `target_bytes`: what claims and permits name a target by."""
    return digest_of(target_bytes(target))


def digest_of(target: bytes) -> str:
    """Return the digest of a target that is in its bytes already."""
    return hashlib.sha256(target).hexdigest()
