"""checkpoint.sums: a CRC-32 of every page of checkpoint.db, to detect corruption at startup.

SQLite modifies checkpoint.db only by copying pages from the WAL. Each commit appends the checksums of its WAL pages,
and these are synced before the pages are copied. At startup, all pages must therefore match one single commit. SQLite
verifies the WAL itself.

The file has a base record, written at startup or after a WAL checkpoint, then one record per commit. Records that a
power loss took before their sync are computed again from the WAL. If the file is missing or lacks synced records,
checkpoint.db cannot be verified and the checksums are regenerated from it.
"""

import zlib
from array import array
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from fencepost.cluster.storage.checksum_file import (
    ORIGIN,
    Checksums,
    ChecksumWriter,
    Contents,
    NoSpaceForReplacement,
    read_file,
    replace_file,
)

PAGE_BYTES: Final = 4096  # SQLite's default
LOCK_PAGE: Final = (1 << 30) // PAGE_BYTES  # SQLite never writes the page at 1 GiB
_PAGES_PER_READ: Final = 256  # pages per read

WAL_HEADER: Final = 32
_SALT: Final = slice(16, 24)  # in the WAL header
FRAME_HEADER: Final = 24
FRAME_BYTES: Final = FRAME_HEADER + PAGE_BYTES

_log = structlog.get_logger("cluster.sums")


class LastCommit(NamedTuple):
    """The WAL's salt, its number of frames up to the newest commit, and that commit's checksums if they are known."""

    salt: bytes
    frames: int
    checksums: Checksums


class PageChecksums:
    """A CRC-32 per database page, kept in memory and in a `.sums` file: a base record, then a record per commit.

    Never opens the database while SQLite has it open, because closing the descriptor would release SQLite's locks.
    """

    def __init__(self, path: Path) -> None:
        """Read the checksum file to resume after its last commit. The database at `path` must be closed."""
        self._db, self._wal = path, path.with_name(f"{path.name}-wal")
        self.path = path.with_suffix(".sums")
        self._newest: Checksums = array("I")
        self._appended_pages = 0
        self._page_count: int | None = None  # as of the last commit read from the WAL
        self._unwritten: list[Checksums] = []  # commits that were read from the WAL, but are not in the file
        contents = read_file(self.path)
        newest = contents.records[1:][-1:]
        self._salt, self._frames = (newest[0][:2].tobytes(), newest[0][2]) if newest else (b"", 0)
        wal_has_the_rest = bool(newest) and self._salt == self._read_wal_salt()
        # Appending after a gap would make the file look complete, and a sound database corrupt.
        can_resume = contents.is_complete or wal_has_the_rest
        self._writer = ChecksumWriter(self.path, contents.valid) if can_resume else None

    def check(self, known: Checksums | None = None) -> bool:
        """Return whether all pages are intact, and if so write a new base record.

        The database must be closed and its WAL checkpointed. Takes about a second of CPU time per GiB.

        Args:
            known: the checksums of a snapshot that has since only been switched to WAL mode, which changes its first
                page. The other pages are then not read.

        Raises:
            OSError: a file cannot be read or written.
        """
        found = read_page_checksums(self._db) if known is None else read_page_checksums(self._db, 1) + known[1:]
        if not self._matches(found):
            return False
        self._newest = found
        self._write_base_record()
        return True

    def load_unverified(self) -> None:
        """Load the recorded checksums without verifying them, for when the WAL cannot be checkpointed.

        A corrupt checksum file is deleted.

        Raises:
            OSError: a file cannot be read or written.
        """
        if self._writer is None:
            self.path.unlink(missing_ok=True)  # the next startup regenerates them
            return
        self._newest, *commits = read_file(self.path).records
        for commit in commits:
            self._apply_commit(commit)

    def matches_file(self) -> bool:
        """Return whether all pages are intact, without writing. Raises `OSError` if a file is unreadable.

        Pages are intact if they match any recorded commit, or if the checksum file is missing or corrupt.
        """
        return self._matches(read_page_checksums(self._db))

    def matches_copy(self, copy: Path) -> bool:
        """Return whether a SQLite backup of the live database matches the checksums, without writing.

        The caller must keep its read transaction open, so that the checksums of that state are retained. Any not yet
        recorded are taken from the WAL. The first page is skipped, because a backup rewrites it.

        Raises:
            OSError: a file cannot be read.
        """
        contents = read_file(self.path)
        found = read_page_checksums(copy)
        is_match = _matches_any_commit(found, contents, self._read_new_commits(), skip_page=0)
        return is_match or not self._can_prove_corruption(contents)

    def _matches(self, found: Checksums) -> bool:
        """Return whether `found` matches the checksums of a recorded commit; True if that commit's may be lost."""
        contents = read_file(self.path)
        is_match = len(found) >= _declared_pages(self._db) and _matches_any_commit(found, contents, self._unwritten)
        return is_match or not self._can_prove_corruption(contents)

    def _can_prove_corruption(self, contents: Contents) -> bool:
        """Return whether a mismatch is the database's fault; log a warning if it may be the checksum file's."""
        if not contents.is_complete and self.path.exists():
            _log.warning("checkpoint.sums is corrupt or outdated; using checkpoint.db without verification")
        return contents.is_complete

    def last_commit(self) -> LastCommit:
        """Record new commits, and describe the newest. May raise `OSError`."""
        self.record_commits()
        return LastCommit(self._salt, self._frames, self._newest[:] if self.path.exists() else array("I"))

    def record_commits(self) -> None:
        """Merge the checksums of new WAL commits into memory, and append them to the checksum file if it exists.

        They are not durable until `sync`. May raise `OSError`.
        """
        for commit in self._read_new_commits():
            self._apply_commit(commit)
            del self._newest[self._page_count :]
            self._unwritten.append(commit)
        if not self.path.exists():
            if self._writer is not None:
                self._writer.abandon()
            self._writer, self._unwritten = None, []
        elif self._writer is not None:
            self._writer.append(self._unwritten)
            self._unwritten = []  # only now, so that the next call repeats a failed write

    def _apply_commit(self, commit: Checksums) -> None:
        """Merge a commit record's page checksums into the in-memory table."""
        pages = commit[ORIGIN::2]
        self._newest.extend([0] * (max(pages) + 1 - len(self._newest)))
        for page, checksum in zip(pages, commit[ORIGIN + 1 :: 2], strict=True):
            self._newest[page] = checksum
        self._appended_pages += len(pages)

    def sync(self) -> None:
        """Sync the recorded checksums, from any thread. Required before copying the WAL; may raise `OSError`."""
        if (writer := self._writer) is not None:
            writer.sync()

    def compact(self) -> None:
        """Rewrite the checksum file as one record once it has more appended checksums than the database has pages.

        The WAL must be fully copied. A full disk leaves it to the next WAL checkpoint. May raise `OSError`.
        """
        if self._appended_pages > len(self._newest) and self.path.exists():
            with suppress(NoSpaceForReplacement):
                self._write_base_record()

    def _write_base_record(self) -> None:
        """Replace the file with one record of all current checksums, and reset the append state."""
        replaced = self._writer.synced if self._writer else None
        self._writer = replace_file(self.path, self._newest, replaced)
        self._appended_pages, self._unwritten = 0, []

    def _read_wal_salt(self) -> bytes:
        try:
            with self._wal.open("rb") as wal:
                return wal.read(WAL_HEADER)[_SALT]
        except FileNotFoundError:
            return b""

    def _read_new_commits(self) -> Iterator[Checksums]:
        """Yield the page checksums of each new WAL transaction, advancing the stored read position."""
        if not self._wal.exists():
            return
        with self._wal.open("rb") as wal:
            salt = wal.read(WAL_HEADER)[_SALT]
            if salt != self._salt:  # SQLite restarted the WAL
                self._salt, self._frames = salt, 0
            wal.seek(WAL_HEADER + self._frames * FRAME_BYTES)
            sums: Checksums = array("I")
            while len(frame := wal.read(FRAME_BYTES)) == FRAME_BYTES and frame[8:16] == salt:
                page, pages = int.from_bytes(frame[:4], "big"), int.from_bytes(frame[4:8], "big")
                if not page:  # a power loss may leave zeros, which SQLite reads as the end
                    return
                sums.extend((page - 1, zlib.crc32(frame[FRAME_HEADER:])))
                if pages:  # a commit frame holds the database size
                    if page > pages:  # corrupt; SQLite ignores it too
                        return
                    self._frames, self._page_count = self._frames + len(sums) // 2, pages
                    yield array("I", salt) + array("I", [self._frames]) + _without_pages_from(pages, sums)
                    sums = array("I")


def read_page_checksums(path: Path, limit: int | None = None) -> Checksums:
    """Compute the checksums of a closed database's first `limit` pages, or of all. May raise `OSError`."""
    return array("I", islice(_page_checksums(path), limit))


def _without_pages_from(end: int, pairs: Checksums) -> Checksums:
    """Drop the (page, checksum) pairs of pages that a transaction wrote and then cut off the file."""
    if max(pairs[::2]) < end:
        return pairs
    return array("I", (n for pair in zip(pairs[::2], pairs[1::2], strict=True) if pair[0] < end for n in pair))


def _declared_pages(path: Path) -> int:
    """Return the number of pages in a closed database's header, and at least 1."""
    with path.open("rb") as file:
        return max(int.from_bytes(file.read(32)[28:], "big"), 1)


def _page_checksums(path: Path) -> Iterator[int]:
    """Read a database file and yield each page's CRC-32."""
    with path.open("rb") as file:
        while block := memoryview(file.read(_PAGES_PER_READ * PAGE_BYTES)):
            for start in range(0, len(block), PAGE_BYTES):
                yield zlib.crc32(block[start : start + PAGE_BYTES])


def _matches_any_commit(
    found: Checksums, contents: Contents, later: Iterable[Checksums], skip_page: int = LOCK_PAGE
) -> bool:
    """Return whether all pages except `skip_page` match the base record or the state after a recorded or `later` commit.

    Recorded pages beyond `found` are ignored, because the file may have shrunk. Its first page holds its length.
    """
    if not contents.records:
        return False
    first, *commits = *contents.records, *later
    mismatched = {page for page, (now, then) in enumerate(zip(found, first, strict=False)) if now != then}
    mismatched.update(range(len(first), len(found)))
    mismatched -= {LOCK_PAGE, skip_page}
    matched = not mismatched
    for commit in commits:
        for page, checksum in zip(commit[ORIGIN::2], commit[ORIGIN + 1 :: 2], strict=True):
            matches = page == skip_page or page >= len(found) or found[page] == checksum
            (mismatched.discard if matches else mismatched.add)(page)
        matched = matched or not mismatched
    return matched
