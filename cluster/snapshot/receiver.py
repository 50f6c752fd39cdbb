"""Writes incoming snapshot chunks to a temporary file, then verifies it."""

import sqlite3
import zlib
from concurrent.futures import Executor, Future
from dataclasses import replace
from pathlib import Path
from typing import Final

import structlog

from fencepost import fsync
from fencepost.cluster.messages import Piece, PieceKept
from fencepost.cluster.ports import Identity
from fencepost.cluster.snapshot.copy import (
    INCOMING,
    SYNC_EVERY_BYTES,
    Copy,
    InvalidCopy,
    check_copy,
    freeing_in_background,
)
from fencepost.cluster.storage.checksum_file import Checksums

_log = structlog.get_logger("cluster.snapshot")


class SnapshotReceiver:
    """Receives one snapshot at a time. Its digest identifies it, so its chunks may arrive over several links."""

    def __init__(self, folder: Path, identity: Identity, supported_version: int, executor: Executor) -> None:
        """Start with no transfer, and delete any partial snapshot left by the previous process."""
        self._path: Final = folder / INCOMING
        self._identity, self._supported_version, self._executor = identity, supported_version, executor
        self._sender: str | None = None
        self._copy: Copy | None = None
        self._offset = 0
        self._syncs: list[Future[None]] = []
        self._check: Future[Checksums] | None = None
        self._path.unlink(missing_ok=True)

    def store_chunk(self, sender: str, piece: Piece) -> PieceKept | None:
        """Store a chunk and return its acknowledgement, or None if dropped. The last chunk starts verification.

        A repeated chunk is only acknowledged; otherwise offset 0 restarts the file. Corrupt or out-of-order chunks are
        dropped, and a write error abandons the transfer.
        """
        end = piece.offset + len(piece.content)
        if zlib.crc32(piece.content) != piece.crc or end > piece.total:
            return None
        if end <= self.stored_bytes(piece):
            return PieceKept(piece.digest, end, self._offset)
        if self._check is not None:
            return None  # a thread is verifying the file
        copy = self._copy_of(piece)
        try:
            if piece.offset == 0:
                self._delete_file()
                self._path.write_bytes(b"")
                self._sender, self._copy, self._offset = sender, copy, 0
            if (copy, piece.offset) != (self._copy, self._offset):
                return None
            with self._path.open("ab") as file:
                file.write(piece.content)
            self._offset += len(piece.content)
        except OSError as error:  # a full disk: the leader tries again later
            _log.warning("cannot store snapshot", error=str(error))
            self._copy = None
            return None
        if self._offset == piece.total:
            self._check = self._executor.submit(check_copy, copy, self._identity, self._supported_version)
        elif self._offset // SYNC_EVERY_BYTES > len(self._syncs):
            self._syncs.append(self._executor.submit(fsync.sync_file, self._path))
        return PieceKept(piece.digest, self._offset)

    def stored_bytes(self, piece: Piece) -> int:
        """Return how much of the chunk's snapshot has been received."""
        return self._offset if self._copy == self._copy_of(piece) else 0

    def _copy_of(self, piece: Piece) -> Copy:
        return Copy(self._path, piece.index, piece.term, piece.total, piece.digest)

    @property
    def has_file(self) -> bool:
        """Whether a partial or complete snapshot is using disk space."""
        return self._path.exists()

    def discard_unless_verifying(self) -> None:
        """Reset the transfer and delete the received file, unless a thread is still verifying it."""
        if self._check is None or self._check.done():
            self.reset()

    def discard_partial(self) -> None:
        """Reset the transfer and delete the received file, unless it is complete."""
        if self._check is None:
            self.reset()

    def verified_copy(self) -> Copy | None:
        """Return the verified snapshot, if any, until `reset()` is called. Log and delete one that failed."""
        if self._check is None or not self._check.done() or not all(sync.done() for sync in self._syncs):
            return None
        try:
            for sync in self._syncs:
                sync.result()  # the kernel reports a failed write only once
            checksums = self._check.result()
        except (InvalidCopy, sqlite3.Error, OSError) as error:
            _log.warning("snapshot rejected", sender=self._sender, error=str(error))
            self.reset()
            return None
        return self._copy and replace(self._copy, page_checksums=checksums)

    def reset(self) -> None:
        """Reset the transfer and delete the copy, after its installation or instead of it."""
        self._check = self._copy = None
        self._delete_file()

    def _delete_file(self) -> None:
        """Delete the received data and cancel its queued syncs."""
        while self._syncs:
            self._syncs.pop().cancel()
        with freeing_in_background(self._path, self._executor):
            self._path.unlink(missing_ok=True)
