"""The five types of log entry and their encodings."""

from dataclasses import dataclass
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

ShortText = Annotated[str, Meta(max_length=200)]
MAX_VOTERS: Final = 64

INITIAL_INDEX: Final = 1  # the first entry of a new cluster's log
TABLES_INDEX: Final = 2  # the first entry if the cluster starts with tables, which no log can rebuild

REGULAR: Final = b"\x00"  # prefix of a state machine command
NO_OP: Final = b"\x01"
RAISE: Final = b"\x02"  # prefix of a cluster version increase; a four-byte version follows
RAISE_BYTES: Final = 5
CONFIGURE: Final = b"\x03"  # prefix of a disk replacement; a `Change` follows

COMPARE: Final = b"\x04"  # asks each voter to hash its on-disk tables as of this entry


class Change(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Assigns a new disk to the voter `name`.

    Attributes:
        before: every voter's disk before this entry. Replacement disks learn the assignments from it.
    """

    name: ShortText
    disk_id: ShortText
    before: Annotated[dict[ShortText, ShortText], Meta(max_length=MAX_VOTERS)]


_encoder: Final = msgspec.msgpack.Encoder(order="deterministic")
_change_decoder: Final = msgspec.msgpack.Decoder(Change)


def encode_change(change: Change) -> bytes:
    """Encode a disk assignment deterministically."""
    return _encoder.encode(change)


def decode_change(content: bytes) -> Change:
    """Decode a disk assignment; raise `msgspec.MsgspecError` or `UnicodeDecodeError` if it is invalid."""
    return _change_decoder.decode(content)


def is_change(content: bytes) -> bool:
    """Whether the bytes decode as a disk assignment."""
    try:
        decode_change(content)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return False
    return True


def encode_version_raise(version: int) -> bytes:
    """Return the entry that raises the cluster version."""
    return RAISE + version.to_bytes(RAISE_BYTES - len(RAISE), "big")


def decode_version_raise(entry: bytes) -> int:
    """Return the cluster version in a `RAISE` entry."""
    return int.from_bytes(entry[len(RAISE) :], "big")


@dataclass(frozen=True, slots=True)
class Entry:
    """A log entry. The first byte of `command` is its type."""

    command: bytes
    index: int
    term: int
