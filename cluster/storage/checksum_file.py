"""The formats of checkpoint.sums and checkpoint.mark, and the order of their writes.

checkpoint.sums holds a base record, and then a record per commit. Commits are appended without a sync, so a power loss
can leave zeros or torn records at the end. Damage can look the same, and an older copy of the file looks intact, but
both may lack records that the database already reflects.

checkpoint.mark tells these apart. It identifies the *synced prefix* of checkpoint.sums, which a power loss always
leaves. It is a file of its own because an older checkpoint.sums would bring its own mark along, and because damage to
the database must not be able to switch off the check.

Releases before 0.7.0 neither read nor write the mark.
"""

import errno
import struct
import zlib
from array import array
from pathlib import Path
from threading import Lock
from typing import Final, NamedTuple, TypeAlias

from fencepost import fsync

Checksums: TypeAlias = "array[int]"
"""Checksums indexed by page. A commit record instead has an `ORIGIN` header, then (page, checksum) pairs."""
ORIGIN: Final = 3  # header integers: the WAL salt (two), and the commit's last frame

_MAGIC: Final = b"FPS1"
_RECORD: Final = struct.Struct("<II")  # how many numbers follow, and their CRC-32
_SMALLEST_COMMIT: Final = ORIGIN + 2
_MARK_NUMBERS: Final = 4  # two prefixes, which differ only around a replacement of the file
_MARK_BYTES: Final = _RECORD.size + 4 * _MARK_NUMBERS


class NoSpaceForReplacement(OSError):
    """The disk has no room for a new checksum file. The old one is unchanged."""


class Prefix(NamedTuple):
    """Identifies the first `length` bytes of a checksum file by their CRC-32."""

    length: int = 0
    crc: int = 0

    def followed_by(self, content: bytes) -> Prefix:
        return Prefix(self.length + len(content), zlib.crc32(content, self.crc))

    def is_start_of(self, content: bytes) -> bool:
        return self == Prefix().followed_by(content[: self.length])


_NO_PREFIX: Final = Prefix(length=0, crc=1)
"""No file starts with this, because the CRC-32 of no bytes is 0."""


class Contents(NamedTuple):
    """The valid part of a checksum file.

    Attributes:
        records: the base record and the commits, up to the first invalid record.
        valid: the bytes that hold them.
        is_complete: no synced record is missing, so a sound database matches one of the `records`.
    """

    records: list[Checksums]
    valid: Prefix
    is_complete: bool


def read_file(path: Path) -> Contents:
    """Return the valid part of a checksum file, which may be missing or in use. May raise `OSError`."""
    synced = _read_mark(path)
    content = _read_if_present(path)
    synced += _read_mark(path)  # another thread may have replaced the file in between
    return _decode(content, synced)


def _decode(content: bytes, synced: list[Prefix]) -> Contents:
    base = _decode_record(content, len(_MAGIC), min_count=1)
    if base is None or not content.startswith(_MAGIC):
        return Contents([], Prefix(), is_complete=False)
    records = [base]
    end = len(_MAGIC) + _RECORD.size + 4 * len(base)
    while (commit := _decode_record(content, end, _SMALLEST_COMMIT)) is not None:
        records.append(commit)
        end += _RECORD.size + 4 * len(commit)
    valid = Prefix().followed_by(content[:end])
    if not synced:  # an earlier release wrote the file, or the mark is lost
        return Contents(records, valid, is_complete=end == len(content))
    is_complete = any(prefix.is_start_of(content) for prefix in synced)
    return Contents(records, valid, is_complete)


class ChecksumWriter:
    """Appends to a checksum file after its valid records. Every method may raise `OSError`.

    Attributes:
        synced: the prefix that is known to be durable; None for a file that a killed process may not have synced.
    """

    def __init__(self, path: Path, valid: Prefix, *, is_synced: bool = False) -> None:
        self._path, self._lock = path, Lock()
        self._written = valid
        self._has_tail = path.stat().st_size > valid.length
        self.synced = valid if is_synced else None

    def append(self, commits: list[Checksums]) -> None:
        """Remove any torn tail, and append records without syncing them. A call that fails can be repeated."""
        if not (commits or self._has_tail):
            return
        content = b"".join(map(_encode_record, commits))
        with self._path.open("r+b") as file:
            if self._has_tail:
                file.truncate(self._written.length)
            file.seek(self._written.length)
            file.write(content)
        self._written = self._written.followed_by(content)
        self._has_tail = False

    def sync(self) -> None:
        """Make the appended records durable, and then their mark; from any thread."""
        with self._lock:
            written = self._written
            if written == self.synced:
                return
            fsync.sync_file(self._path)  # first, or a power loss could leave a mark whose records are torn
            _write_mark(self._path, written)
            self.synced = written

    def abandon(self) -> None:
        """Durably mark a file that has gone missing as outdated. If it were put back, it would lack later commits."""
        with self._lock:
            _write_mark(self._path, _NO_PREFIX)
            self.synced = self._written  # so that a waiting `sync` leaves the mark alone


def replace_file(path: Path, base: Checksums, replaced: Prefix | None) -> ChecksumWriter:
    """Atomically and durably replace the file with a base record, and return its writer. May raise `OSError`.

    Args:
        replaced: the synced prefix of the old file, if that describes the database too.
    """
    content = _MAGIC + _encode_record(base)
    prefix = Prefix().followed_by(content)
    temporary = path.with_name(f"{path.name}.new")
    try:
        temporary.write_bytes(content)
        fsync.sync_file(temporary)
    except OSError as error:
        if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
            raise
        temporary.unlink(missing_ok=True)
        raise NoSpaceForReplacement(error.errno, error.strerror) from error
    # A crash may leave either file. The next sync drops the old one from the mark, before the database changes.
    _write_mark(path, prefix, replaced)
    temporary.replace(path)
    fsync.sync_folder(path.parent)  # the old file would lack the commits that follow
    return ChecksumWriter(path, prefix, is_synced=True)


def sync_removal(path: Path) -> None:
    """Make the removal of a checksum file durable, if its mark is still there. May raise `OSError`.

    A power loss could otherwise bring the file back, after the mark or the database has changed.
    """
    if path.with_suffix(".mark").exists():
        fsync.sync_folder(path.parent)


def _write_mark(path: Path, synced: Prefix, alternative: Prefix | None = None) -> None:
    """Durably overwrite the mark of the checksum file at `path`; in place, so that a full disk does not prevent it."""
    mark = path.with_suffix(".mark")
    record = _encode_record(array("I", (*synced, *(alternative or synced))))
    with mark.open("r+b" if mark.exists() else "wb") as file:
        file.write(2 * record)  # a write that tears leaves one valid copy
    fsync.sync_file(mark)


def _read_mark(path: Path) -> list[Prefix]:
    """Return the prefixes that the checksum file at `path` may start with; none if its mark is missing or damaged."""
    content = _read_if_present(path.with_suffix(".mark"))
    for offset in (0, _MARK_BYTES):
        if numbers := _decode_record(content, offset, _MARK_NUMBERS):
            return [Prefix(*numbers[:2]), Prefix(*numbers[2:4])]
    return []


def _read_if_present(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def _encode_record(numbers: Checksums) -> bytes:
    """Encode numbers behind a header with their count and CRC-32."""
    body = numbers.tobytes()
    return _RECORD.pack(len(numbers), zlib.crc32(body)) + body


def _decode_record(content: bytes, offset: int, min_count: int) -> Checksums | None:
    """Return the record at an offset, if it is valid. `min_count` rejects zeros, whose checksum is also 0."""
    start = offset + _RECORD.size
    if start > len(content):
        return None
    count, checksum = _RECORD.unpack_from(content, offset)
    body = content[start : start + 4 * count]
    is_valid = count >= min_count and len(body) == 4 * count and zlib.crc32(body) == checksum
    return array("I", body) if is_valid else None
