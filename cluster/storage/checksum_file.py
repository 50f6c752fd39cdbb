"""The format of checkpoint.sums, and the order of its writes.

The file holds a base record, two copies of the *synced length*, and then a record per commit. Commits are appended
without a sync, so a power loss can leave zeros or torn records at the end. Damage can look the same, but may have taken
records that the database already reflects. The synced length tells the two apart: only damage ends the valid records
before it.

Releases before 0.7.0 write no synced length, and read it as a commit that changes nothing.
"""

import struct
import zlib
from array import array
from pathlib import Path
from threading import Lock
from typing import Final, NamedTuple, TypeAlias

from fencepost.cluster.storage import fsync

Checksums: TypeAlias = "array[int]"
"""Checksums indexed by page. A commit record instead has an `ORIGIN` header, then (page, checksum) pairs."""
ORIGIN: Final = 3  # header integers: the WAL salt (two), and the commit's last frame

_MAGIC: Final = b"FPS1"
_RECORD: Final = struct.Struct("<II")  # how many numbers follow, and their CRC-32
_SMALLEST_COMMIT: Final = ORIGIN + 2
_LENGTH_SALT: Final = array("I", b"syncedto")  # marks the record that holds the synced length in place of a frame
_LENGTH_BYTES: Final = _RECORD.size + 4 * _SMALLEST_COMMIT


class Contents(NamedTuple):
    """The valid part of a checksum file.

    Attributes:
        records: the base record and the commits, up to the first invalid record.
        end: the offset after them.
        synced_length: None if an earlier release wrote the file, or both copies are damaged.
        is_complete: no synced record is missing, so a sound database matches one of the `records`.
    """

    records: list[Checksums]
    end: int
    synced_length: int | None
    is_complete: bool


def decode(content: bytes) -> Contents:
    """Return the valid part of a file's content."""
    base = _decode_record(content, len(_MAGIC), min_count=1)
    if base is None or not content.startswith(_MAGIC):
        return Contents([], 0, None, is_complete=False)
    records, end = [base], _end_of_base(base)
    synced_length = _decode_length(content, end) or _decode_length(content, end + _LENGTH_BYTES)
    if synced_length is not None:
        end += 2 * _LENGTH_BYTES
    while (commit := _decode_record(content, end, _SMALLEST_COMMIT)) is not None:
        records.append(commit)
        end += _RECORD.size + 4 * len(commit)
    if synced_length is not None:
        return Contents(records, end, synced_length, is_complete=end >= synced_length)
    has_commits = len(records) > 1  # a lone base record may be a file that was cut off before its synced length
    return Contents(records, end, None, is_complete=has_commits and end == len(content))


class ChecksumWriter:
    """Appends to a checksum file after its valid records. Every method may raise `OSError`."""

    def __init__(self, path: Path, contents: Contents, *, is_synced: bool = False) -> None:
        self._path, self._lock = path, Lock()
        self._end = contents.end
        self._has_tail = path.stat().st_size > contents.end
        self._synced_end = contents.end if is_synced else 0  # a process that was killed may not have synced the file
        self._stored_length = contents.synced_length
        base = contents.records[0]
        self._length_offset, self._first_checksum = _end_of_base(base), base[0]

    def append(self, commits: list[Checksums]) -> None:
        """Remove any torn tail, and append records without syncing them. A call that fails can be repeated."""
        if not (commits or self._has_tail):
            return
        content = b"".join(map(_encode_record, commits))
        with self._path.open("r+b") as file:
            if self._has_tail:
                file.truncate(self._end)
            file.seek(self._end)  # if the file was cut short meanwhile, this leaves a hole that `decode` detects
            file.write(content)
        self._end, self._has_tail = self._end + len(content), False

    def sync(self) -> None:
        """Make the appended records durable, and then their length; from any thread."""
        with self._lock:
            end = self._end
            if end == self._synced_end:
                return
            fsync.sync_file(self._path)  # first, or a power loss could leave a length whose records are torn
            if self._stored_length not in {None, end}:
                self._store_length(end)
            self._synced_end = end

    def _store_length(self, length: int) -> None:
        with self._path.open("r+b") as file:
            file.seek(self._length_offset)
            file.write(_encode_length(length, self._first_checksum))
        fsync.sync_file(self._path)
        self._stored_length = length


def replace_file(path: Path, base: Checksums) -> ChecksumWriter:
    """Atomically and durably replace the file with a base record, and return its writer. May raise `OSError`."""
    end = _end_of_base(base) + 2 * _LENGTH_BYTES
    temporary = path.with_name(f"{path.name}.new")
    temporary.write_bytes(_MAGIC + _encode_record(base) + _encode_length(end, base[0]))
    fsync.sync_file(temporary)
    temporary.replace(path)
    fsync.sync_folder(path.parent)  # the old file would lack the commits that follow
    return ChecksumWriter(path, Contents([base], end, end, is_complete=True), is_synced=True)


def _end_of_base(base: Checksums) -> int:
    return len(_MAGIC) + _RECORD.size + 4 * len(base)


def _encode_record(numbers: Checksums) -> bytes:
    """Encode numbers behind a header with their count and CRC-32."""
    body = numbers.tobytes()
    return _RECORD.pack(len(numbers), zlib.crc32(body)) + body


def _decode_record(content: bytes, offset: int, min_count: int) -> "Checksums | None":
    """Return the record at an offset, if it is valid. `min_count` rejects zeros, whose checksum is also 0."""
    start = offset + _RECORD.size
    if start > len(content):
        return None
    count, checksum = _RECORD.unpack_from(content, offset)
    body = content[start : start + 4 * count]
    is_valid = count >= min_count and len(body) == 4 * count and zlib.crc32(body) == checksum
    return array("I", body) if is_valid else None


def _encode_length(length: int, first_checksum: int) -> bytes:
    """Encode the synced length as a commit that rewrites the first page unchanged; twice, in case the write tears."""
    return 2 * _encode_record(_LENGTH_SALT + array("I", (length, 0, first_checksum)))


def _decode_length(content: bytes, offset: int) -> int | None:
    record = _decode_record(content, offset, _SMALLEST_COMMIT)
    return record[2] if record is not None and record[:2] == _LENGTH_SALT else None
