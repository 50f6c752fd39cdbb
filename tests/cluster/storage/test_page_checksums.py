"""Page checksums: checkpoint.db matches some commit, or startup reports corruption."""

import shutil
from pathlib import Path

import pytest

from fencepost import fsync
from fencepost.cluster.storage import page_checksums, wal
from fencepost.cluster.storage.page_checksums import PAGE_BYTES, PageChecksums
from fencepost.cluster.storage.sqlite import open_writer


class File:
    """A database that is written as checkpoint.db is."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.folder, self.path = folder, folder / "checkpoint.db"
        self.db = open_writer(self.path, "NORMAL", create=True)
        self.db.execute("CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)")
        self.db.close()
        self.sums = PageChecksums(self.path)
        assert self.sums.check()
        self.db = open_writer(self.path, "NORMAL")

    def commit(self, first: int, content: bytes = bytes(2_000)) -> None:
        self.db.execute("BEGIN")
        self.db.executemany("INSERT OR REPLACE INTO t VALUES (?, ?)", [(first + n, content) for n in range(10)])
        self.db.execute("COMMIT")
        self.sums.record_commits()

    def killed(self, name: str) -> Path:
        """Return a copy of the folder as kill -9 leaves it."""
        to = self.folder.with_name(name)
        shutil.copytree(self.folder, to, ignore=shutil.ignore_patterns("*-shm"))
        return to / self.path.name


@pytest.fixture
def file(tmp_path: Path) -> File:
    return File(tmp_path / "file")


def started(path: Path) -> bool:
    """Do what a start does, and tell whether it believes the file."""
    sums = PageChecksums(path)
    sums.record_commits()
    db = open_writer(path, "NORMAL")
    wal.finish(db)
    db.close()
    return sums.check()


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 16
    path.write_bytes(content)


def test_a_wal_copy_interrupted_by_a_crash_passes_verification(file: File) -> None:
    for n in range(6):
        file.commit(7 * n)
        if n % 2:
            file.sums.sync()
            wal.backfill(file.path)
        assert started(file.killed(f"killed{n}"))
        if n == 4:
            assert wal.finish(file.db) == (True, True)
            file.sums.compact()
            assert started(file.killed("emptied"))


def test_a_changed_byte_of_any_page_is_found(file: File) -> None:
    file.commit(0)
    assert wal.finish(file.db) == (True, True)
    file.commit(100)
    file.db.close()
    pages = file.path.stat().st_size // PAGE_BYTES
    assert pages > 10
    for page in range(1, pages):
        path = file.killed(f"page{page}")
        flip(path, page * PAGE_BYTES + 99 * page % PAGE_BYTES)
        assert not started(path)
        assert not started(path), "a second start believes it no more than the first"


def test_pages_of_different_commits_are_found(file: File) -> None:
    """A WAL that rots after it was copied takes some pages back, and not others."""
    file.commit(0)
    assert wal.finish(file.db) == (True, True)
    file.commit(100)
    file.db.execute("UPDATE t SET b = zeroblob(1999)")
    file.sums.record_commits()
    file.sums.sync()
    wal.backfill(file.path)
    path = file.killed("killed")
    assert started(file.killed("unharmed"))
    log = path.with_name("checkpoint.db-wal")
    flip(log, log.stat().st_size - 3_000)
    assert not started(path)


def test_a_file_that_is_longer_or_shorter_is_found(file: File) -> None:
    file.commit(0)
    file.db.close()
    longer, shorter = file.killed("longer"), file.killed("shorter")
    longer.write_bytes(longer.read_bytes() + bytes(PAGE_BYTES))
    shorter.write_bytes(shorter.read_bytes()[:-PAGE_BYTES])
    assert not PageChecksums(longer).matches_file()
    assert not PageChecksums(shorter).matches_file()


def test_corrupt_checksums_cause_no_false_alarm(file: File) -> None:
    file.commit(0)
    file.sums.sync()
    file.db.close()
    for offset in range(file.sums.path.stat().st_size):
        path = file.killed(f"sum{offset}")
        flip(path.with_suffix(".sums"), offset)
        assert PageChecksums(path).matches_file()


def test_a_torn_wal_causes_no_false_alarm_and_does_not_block_startup(file: File) -> None:
    """A power loss may leave zeros for any sector, and a disk may turn any bit; SQLite reads up to there."""
    file.commit(0)
    file.sums.sync()
    assert wal.finish(file.db) == (True, True)
    kept = file.sums.path.read_bytes()
    file.commit(100)
    left = file.path.with_name("checkpoint.db-wal").read_bytes()
    ways = [
        bytes(512) + left[512:],
        bytes(len(left)),
        left[:32] + bytes(512) + left[544:],
        left[:32] + bytes(4) + left[36:],
    ]
    ways += [left[:place] + bytes([left[place] ^ 64]) + left[place + 1 :] for place in range(32 + 24)]
    for n, content in enumerate(ways):
        path = file.killed(f"left{n}")
        path.with_name("checkpoint.db-wal").write_bytes(content)
        path.with_suffix(".sums").write_bytes(kept)
        assert started(path), n


def test_checksums_left_by_a_killed_process_are_synced_before_the_wal_is_copied(
    file: File, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[Path] = []
    file.commit(0)
    path = file.killed("killed")
    monkeypatch.setattr(fsync, "sync_file", synced.append)
    sums = PageChecksums(path)
    sums.record_commits()
    sums.sync()
    assert synced == [sums.path, path.with_suffix(".mark")]


def test_the_checksum_file_stays_bounded_under_writes(file: File) -> None:
    file.commit(0)
    for n in range(60):
        file.commit(0, b"%d" % n)
        if n % 5 == 0:
            file.sums.sync()
            assert wal.finish(file.db) == (True, True)
            file.sums.compact()
    assert file.sums.path.stat().st_size < 600
    assert started(file.killed("killed"))


def test_a_full_disk_postpones_the_compaction_of_the_checksum_file(file: File) -> None:
    for n in range(5):
        file.commit(0, b"%d" % n * 2_000)
    file.sums.sync()
    assert wal.finish(file.db) == (True, True)
    before, temporary = file.sums.path.read_bytes(), file.folder / "checkpoint.sums.new"
    temporary.symlink_to("/dev/full")
    file.sums.compact()
    assert (file.sums.path.read_bytes(), temporary.is_symlink()) == (before, False)
    assert started(file.killed("killed"))
    file.sums.compact()
    assert file.sums.path.stat().st_size < len(before)


def test_the_page_that_sqlite_never_writes_has_no_checksum(file: File, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_checksums, "LOCK_PAGE", 2)
    file.commit(0)
    file.db.close()
    assert started(file.path)
    flip(file.path, 2 * PAGE_BYTES)
    assert PageChecksums(file.path).matches_file()
