"""raft.mark: a high-water mark that detects a rollback of raft.db.

The mark is written after each sync of raft.db and before the tick's messages are sent, so it is never ahead of raft.db.
It is synced only when the term, vote or floor changes, so an older mark is normal after power loss. Writes alternate
between two slots on separate pages, so a torn write leaves the other slot intact.
"""

import os
import struct
import zlib
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final, Self

from fencepost import fsync, linux
from fencepost.cluster.entry import INITIAL_INDEX
from fencepost.cluster.errors import REPLACE_DISK, Unfit
from fencepost.cluster.storage.rollback import Floor, Mark

FILE_NAME: Final = "raft.mark"
SLOT_BYTES: Final = 4096  # no write or disk page spans both slots

_MAGIC: Final = b"FPM1"
_FIELDS: Final = struct.Struct(
    "<4s6Q"
)  # magic, sequence, syncs, term, last index, floor's term and index (0, 0 = none)
_CHECKSUM: Final = struct.Struct("<I")


class MarkFile:
    """Raw access to raft.mark. All methods raise `OSError` on failure."""

    def __init__(self, path: Path) -> None:
        """Open the existing file for reading and writing."""
        self._descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)

    def read(self) -> bytes:
        """Return the file's raw bytes: two fixed-size slots that are written alternately."""
        return os.pread(self._descriptor, 2 * SLOT_BYTES, 0)

    def write(self, content: bytes, offset: int) -> None:
        """Overwrite existing bytes; they are durable after `sync`."""
        if os.pwrite(self._descriptor, content, offset) != len(content):
            raise OSError(f"short write of {len(content)} bytes")

    def sync(self) -> None:
        """Make earlier writes durable with fdatasync."""
        linux.fdatasync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


class HighWaterMark:
    """Records raft.db's sync count, term and last index in raft.mark, so that startup can detect lost writes.

    Attributes:
        newest: the mark written last, durable or not.
    """

    def __init__(self, file: MarkFile, disk_id: str, sequence: int, newest: Mark) -> None:
        """Wrap an open file whose `newest` mark has the sequence number `sequence`."""
        self._file, self._disk_id, self._sequence, self.newest = file, disk_id, sequence, newest

    @classmethod
    def open(cls, path: Path, open_file: Callable[[Path], MarkFile], disk_id: str) -> Self:
        """Open the file and load its newest valid slot.

        Raises:
            Unfit: the file is missing or unreadable, or neither slot is valid for this disk.
        """
        with ExitStack() as closing:
            try:
                file = open_file(path)
                closing.callback(file.close)
                content = file.read()
            except OSError as error:
                raise _unreadable_error(path, str(error.strerror)) from error
            slots = [_decode_slot(content[start : start + SLOT_BYTES], disk_id) for start in (0, SLOT_BYTES)]
            found = max((slot for slot in slots if slot is not None), key=lambda slot: slot[0], default=None)
            if found is None:
                raise _unreadable_error(path, "corrupt, or from another disk")
            closing.pop_all()
        return cls(file, disk_id, *found)

    def put(self, mark: Mark, *, durably: bool) -> None:
        """Overwrite the older slot, with one fdatasync if `durably`.

        Raises:
            OSError: the write failed; the disk has either this mark or the previous one.
        """
        self._sequence += 1
        self._file.write(_encode_slot(self._sequence, mark, self._disk_id), self._sequence % 2 * SLOT_BYTES)
        if durably:
            self._file.sync()
        self.newest = mark

    def close(self) -> None:
        """Close the file without syncing it."""
        self._file.close()


def create(path: Path, disk_id: str, last_index: int = INITIAL_INDEX) -> None:
    """Create and sync raft.mark, the high-water mark that detects lost log writes. The caller syncs the directory.

    Raises:
        OSError: the file exists or cannot be written.
    """
    slot = _encode_slot(0, Mark(syncs=0, term=0, last_index=last_index), disk_id).ljust(SLOT_BYTES, b"\0")
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(slot + bytes(SLOT_BYTES))
    fsync.sync_file(path)


def _unreadable_error(path: Path, why: str) -> Unfit:
    """Return the startup error for a missing or unreadable mark."""
    return Unfit(
        f"{path}: {why}; without this file the voter cannot detect lost writes in raft.db, so"
        f" put the original file back, or {REPLACE_DISK}"
    )


def _encode_slot(sequence: int, mark: Mark, disk_id: str) -> bytes:
    """Pack a mark and its sequence number `sequence`, followed by a checksum tied to the disk."""
    fields = _FIELDS.pack(_MAGIC, sequence, mark.syncs, mark.term, mark.last_index, *(mark.floor or (0, 0)))
    return fields + _CHECKSUM.pack(_checksum(fields, disk_id))


def _decode_slot(slot: bytes, disk_id: str) -> tuple[int, Mark] | None:
    """Return a slot's sequence number and mark; None if it is torn, corrupt, empty or from another disk."""
    fields, checksum = slot[: _FIELDS.size], slot[_FIELDS.size : _FIELDS.size + _CHECKSUM.size]
    if len(checksum) != _CHECKSUM.size or _CHECKSUM.unpack(checksum)[0] != _checksum(fields, disk_id):
        return None
    magic, sequence, syncs, term, last_index, floor_term, floor_index = _FIELDS.unpack(fields)
    floor = Floor(floor_term, floor_index) if floor_index else None
    return (sequence, Mark(syncs, term, last_index, floor)) if magic == _MAGIC else None


def _checksum(fields: bytes, disk_id: str) -> int:
    """Return the CRC-32 over the disk's identity and the fields, so that another disk's mark fails the check."""
    return zlib.crc32(fields, zlib.crc32(disk_id.encode()))
