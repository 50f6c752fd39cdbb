"""The canonical encoding and digest of a target. Owner and worker both reject a target that fails its digest."""

import hashlib
from typing import Final, TypeGuard

import msgspec
from msgspec.structs import replace

from fencepost.worker.protocol.claims import Claim
from fencepost.worker.protocol.targets import CommandTarget, RemoteTarget, Target, TaskTarget

DIGEST_MISMATCH: Final = (
    "the target does not match the digest in its claim: it is corrupt, or this worker is"
    " too old to support all of its fields"
)
UNREADABLE: Final = CommandTarget(argv=("unreadable",))
"""The placeholder for a target that this release cannot decode. It fails the digest check, so it is never launched."""
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})

_encoder = msgspec.json.Encoder(order="deterministic")


def target_bytes(target: Target) -> bytes:
    """Encode a target as canonical JSON: fields in declaration order, dictionary keys sorted."""
    return _encoder.encode(target)


def has_order(target: Target) -> TypeGuard[TaskTarget]:
    """Return whether a task's arguments can contain dictionaries, without which `ordered_bytes` is `target_bytes`."""
    return isinstance(target, TaskTarget) and not _SCALARS.issuperset(map(type, target.args.values()))


def ordered_bytes(target: Target) -> bytes:
    """Like `target_bytes`, but keep the order of the dictionaries inside a task's arguments. No digest depends on it."""
    if not has_order(target):
        return target_bytes(target)
    args = {name: msgspec.Raw(msgspec.json.encode(each)) for name, each in target.args.items()}
    return _encoder.encode(replace(target, args=args))


def target_digest(target: Target) -> str:
    """Return the hex SHA-256 of `target_bytes`, which identifies the target in claims and permits."""
    return digest_of(target_bytes(target))


def digest_of(target: bytes) -> str:
    """Return the hex SHA-256 of an encoded target."""
    return hashlib.sha256(target).hexdigest()


def claim_to_store(claim: Claim) -> Claim | None:
    """Return a remote job's claim without its body, for later incarnations to poll with; None for other kinds."""
    target = claim.target
    return replace(claim, target=replace(target, body="")) if isinstance(target, RemoteTarget) else None
