"""Makes and verifies copies of checkpoint.db for snapshots and backups. The slow functions run in a thread.

A copy is a file if the disk has room for one. Otherwise it is read from a pinned commit of the live file.
"""

import hashlib
import io
import os
import sqlite3
from collections.abc import Iterator
from concurrent.futures import Executor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Final, cast, override

from fencepost import fsync
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.cluster.storage.checksum_file import Checksums
from fencepost.cluster.storage.page_checksums import PAGE_BYTES, PageChecksums, read_page_checksums
from fencepost.cluster.storage.pinned_file import PinnedFile
from fencepost.cluster.storage.sqlite import CorruptDatabase, open_reader

OUTGOING: Final = "checkpoint.db.outgoing"
INCOMING: Final = "checkpoint.db.incoming"
BACKUP_COPY: Final = "checkpoint.db.copy"
_BLOCK_BYTES: Final = 1 << 20
LARGE_BYTES: Final = 32 << 20
SYNC_EVERY_BYTES: Final = 8 << 20
"""Copies are synced while they are written, because flushing gigabytes at once would hold up the log's fsync."""


class InvalidCopy(Exception):
    """A snapshot or backup image is invalid. The caller adds the file name to the message."""


@dataclass(frozen=True, slots=True)
class Copy:
    """A complete copy of checkpoint.db, without a WAL.

    Attributes:
        index: its applied index.
        term: the term of that entry.
        total: its size in bytes.
        digest: SHA-256 of the file.
        page_checksums: computed when a received copy was verified, so that installing it need not read it again.
    """

    path: Path
    index: int
    term: int
    total: int
    digest: bytes
    page_checksums: Checksums | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class OpenCopy:
    """An unlinked copy or a pinned commit. Closing the file, or the death of the process, frees its space.

    Attributes:
        file: open for reading at offset 0.
        digest: SHA-256 of the file.
        total: its size in bytes, if the file has no descriptor to tell it.
    """

    file: BinaryIO
    digest: bytes
    total: int | None = None


class _PinnedStream(io.RawIOBase):
    """Reads a pinned commit from start to end, and releases it when closed."""

    def __init__(self, pinned: PinnedFile) -> None:
        self._pinned, self._offset = pinned, 0

    @override
    def readable(self) -> bool:
        return True

    @override
    def read(self, size: int = -1, /) -> bytes:
        try:
            content = self._pinned.read_at(self._offset, self._pinned.total if size < 0 else size)
        except CorruptDatabase as error:
            raise OSError(str(error)) from error
        self._offset += len(content)
        return content

    @override
    def close(self) -> None:
        self._pinned.release()
        super().close()


def make_copy(source: Path, target: Path) -> Copy:
    """Copy and verify a live database's committed state, in one read transaction that does not block its writer.

    Overwrites `target`, and does not remove it on failure.

    Raises:
        CorruptDatabase: the source is corrupt.
        sqlite3.Error, OSError: the copy could not be written, as on a full disk. The source is unaffected.
    """

    def sync_unless_done(_status: int, pages_left: int, _total: int) -> None:
        """Fsync the copy after each SQLite backup step except the last."""
        if pages_left:
            fsync.sync_file(target)

    target.unlink(missing_ok=True)
    with closing(open_reader(source)) as live:
        live.execute("BEGIN")
        index, term = live.execute("SELECT applied_index, applied_term FROM cluster_applied").fetchone()
        with closing(sqlite3.connect(target, isolation_level=None)) as copy:
            copy.execute("PRAGMA synchronous = OFF")  # the copy is only sent and deleted
            live.backup(copy, pages=SYNC_EVERY_BYTES // PAGE_BYTES, progress=sync_unless_done)
            copy.execute("PRAGMA journal_mode = DELETE")  # everything in one file
        if not PageChecksums(source).matches_copy(target):
            raise CorruptDatabase("a copy failed checksum verification")
    return Copy(target, int(index), int(term), target.stat().st_size, _sha256(target))


def make_open_copy(source: Path) -> OpenCopy:
    """Like `make_copy`, but return an open, unlinked file. A failure leaves no file behind."""
    target = source.with_name(BACKUP_COPY)
    try:
        copy = make_copy(source, target)
        return OpenCopy(target.open("rb"), copy.digest)
    finally:
        target.unlink(missing_ok=True)


def verify_pinned(pinned: PinnedFile, source: Path) -> Copy:
    """Verify and hash a pinned commit of `source`. Raises like `make_copy`, after releasing the pin."""
    digest = hashlib.sha256()
    with ExitStack() as undoing:
        undoing.callback(pinned.release)
        for offset in range(0, pinned.total, _BLOCK_BYTES):
            digest.update(pinned.read_at(offset, _BLOCK_BYTES))
        undoing.pop_all()
    return Copy(source, pinned.index, pinned.term, pinned.total, digest.digest())


def open_pinned(pinned: PinnedFile, source: Path) -> OpenCopy:
    """Like `make_open_copy`, for a pinned commit."""
    digest = verify_pinned(pinned, source).digest
    return OpenCopy(cast("BinaryIO", _PinnedStream(pinned)), digest, pinned.total)


def check_copy(copy: Copy, identity: Identity, supported_version: int) -> Checksums:
    """Verify and sync a received snapshot, and return the checksums of its pages.

    Raises:
        InvalidCopy: it differs from the announced one or is incompatible with this voter.
        sqlite3.Error, OSError: it cannot be read or synced.
    """
    if copy.path.stat().st_size != copy.total or _sha256(copy.path) != copy.digest:
        raise InvalidCopy("its size or digest differs from the announced one")
    with closing(open_reader(copy.path)) as db:
        row = db.execute(
            "SELECT format, cluster_version, cluster_id, generation, applied_index, applied_term FROM cluster_applied"
        ).fetchone()
    if row is None or row[0] != checkpoint_db_schema.FORMAT:
        raise InvalidCopy("it was written by another version of Fencepost")
    if row[1] > supported_version:
        raise InvalidCopy(f"the cluster version is {row[1]}, but this release supports only {supported_version}")
    if row[2:4] != (identity.cluster_id, identity.generation):
        raise InvalidCopy("it belongs to another cluster or restore generation")
    if row[4:] != (copy.index, copy.term):
        raise InvalidCopy(f"it ends at entry {row[4]}, expected {copy.index}")
    fsync.sync_file(copy.path)
    return read_page_checksums(copy.path)


@contextmanager
def freeing_in_background(path: Path, executor: Executor) -> Iterator[None]:
    """Hold a large file open while the block deletes or replaces it, then close it in the executor.

    The kernel frees a file at its last close. For gigabytes, that takes longer than an election timeout.
    """
    descriptor = None
    with suppress(OSError):
        if path.stat().st_size >= LARGE_BYTES:
            descriptor = os.open(path, os.O_RDONLY)
    try:
        yield
    finally:
        if descriptor is not None:
            executor.submit(os.close, descriptor)


def _sha256(path: Path) -> bytes:
    """Return the raw SHA-256 digest of a file's contents."""
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while block := file.read(_BLOCK_BYTES):
            digest.update(block)
    return digest.digest()
