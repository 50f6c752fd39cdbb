import sqlite3
from itertools import chain
from pathlib import Path
from zlib import crc32

import pytest

from fencepost.cluster.entry import NO_OP, Entry, encode_version_raise
from fencepost.cluster.errors import FailStop, Unfit
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.checksum_file import read_file
from fencepost.cluster.storage.page_checksums import PAGE_BYTES, PageChecksums, _page_checksums
from tests.support.raft import identity
from tests.support.state_machine import AppendMachine, appended


def opened(
    path: Path, machine: AppendMachine | None = None, cluster_id: str = identity().cluster_id
) -> CheckpointStore:
    return CheckpointStore(path, identity(cluster_id=cluster_id), machine or AppendMachine())


def entry(index: int, op: str = "work", term: int = 1) -> Entry:
    return Entry(b"\x00" + op.encode(), index, term)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "checkpoint.db"


def test_applied_index_digest_and_rows_are_committed_together(path: Path) -> None:
    store = opened(path)
    assert store.apply(entry(2, "a")) == [1, "a"]
    store.commit()
    digest = store.digest
    store.apply(entry(3, "lost"))
    store.close()
    store = opened(path)
    assert (store.applied_index, store.applied_term, store.digest) == (2, 1, digest)
    assert store.read(appended) == ["a"]
    store.close()


def test_a_commit_needs_no_fsync(path: Path) -> None:
    store = opened(path)
    assert store._db.execute("PRAGMA synchronous").fetchone() == (1,)
    store.close()


def test_readers_see_applied_entries_before_they_reach_the_file(path: Path) -> None:
    store = opened(path)
    store.apply(entry(2, "a"))
    store.write()
    assert store.read(appended) == ["a"]
    store.close()
    assert opened(path).applied_index == 1, "a start applies it again"


@pytest.mark.parametrize("begun", [False, True])
def test_a_query_that_writes_stops_the_voter_and_changes_no_file(path: Path, *, begun: bool) -> None:
    store = opened(path)
    store.apply(entry(2, "a"))
    store.commit()
    if begun:
        store.apply(entry(3, "b"))
    with pytest.raises(FailStop, match="a query has changed"):
        store.read(lambda db: db.execute("DELETE FROM appended"))
    store.close()
    assert opened(path).read(appended) == ["a"]


def test_the_digest_detects_any_difference(tmp_path: Path) -> None:
    def digest(name: str, *entries: Entry) -> bytes:
        store = opened(tmp_path / name)
        for each in entries:
            store.apply(each)
        store.close()
        return store.digest

    same = digest("a", entry(2), Entry(NO_OP, 3, 1))
    assert digest("b", entry(2), Entry(NO_OP, 3, 1)) == same
    assert digest("c", entry(2, "other"), Entry(NO_OP, 3, 1)) != same
    assert digest("d", entry(2), Entry(NO_OP, 3, 2)) != same


def test_only_the_next_entry_is_applied(path: Path) -> None:
    store = opened(path)
    for index in (1, 3):
        with pytest.raises(FailStop):
            store.apply(entry(index))
    store.close()


def test_a_state_machine_exception_or_invalid_result_stops_the_voter(path: Path) -> None:
    class Broken(AppendMachine):
        def apply(self, db: sqlite3.Connection, command: bytes) -> object:
            super().apply(db, command)
            if command == b"raise":
                raise ValueError("no such schedule")
            return object()

    store = opened(path, Broken())
    with pytest.raises(FailStop, match="applying entry 2: ValueError"):
        store.apply(entry(2, "raise"))
    with pytest.raises(FailStop, match="applying entry 2: TypeError"):
        store.apply(entry(2, "nonsense"))
    store.close()
    store = opened(path)
    assert (store.applied_index, store.read(appended)) == (1, [])
    store.close()


def test_a_full_disk_stops_the_voter(path: Path) -> None:
    store = opened(path)
    (pages,) = store._db.execute("PRAGMA page_count").fetchone()
    store._db.execute(f"PRAGMA max_page_count = {pages}")
    store.apply(entry(2, "x" * 100_000))
    with pytest.raises(FailStop, match="full"):
        store.commit()
    store.close()


def test_a_partially_created_file_is_recreated(path: Path) -> None:
    sqlite3.connect(path).close()
    path.touch()
    store = opened(path)
    assert store.applied_index == 1
    store.close()


def test_foreign_files_are_unfit(path: Path) -> None:
    opened(path).close()
    with pytest.raises(Unfit, match=r"another cluster.*mixes two voters' files: delete it"):
        opened(path, cluster_id="other")
    db = sqlite3.connect(path)
    db.execute("UPDATE cluster_applied SET format = 1")
    db.commit()
    db.close()
    with pytest.raises(Unfit, match="another version"):
        opened(path)
    path.write_bytes(b"noise" * 1000)
    with pytest.raises(Unfit):
        opened(path)


class Later(AppendMachine):
    version = 3


def test_the_cluster_version_persists_never_falls_and_blocks_older_programs(path: Path) -> None:
    store = opened(path, Later())
    assert (store.cluster_version, store.supported_version) == (1, 3)
    results = [store.apply(Entry(encode_version_raise(version), index, 1)) for index, version in ((2, 3), (3, 2))]
    assert results == [3, 3]
    store.commit()
    store.close()
    again = opened(path, Later())
    assert again.cluster_version == 3
    with pytest.raises(FailStop, match="version 4 is required"):
        again.apply(Entry(encode_version_raise(4), 4, 1))
    again.close()
    with pytest.raises(Unfit, match="cluster version is 3, but this release supports only 1"):
        opened(path)


def test_a_background_wal_copy_includes_only_checksummed_pages(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = opened(path)
    store.apply(entry(2, "a"))
    store.commit()
    backfill, known = wal.backfill, {crc32(bytes(PAGE_BYTES))}  # a page that is not copied yet may be a hole

    def while_the_loop_goes_on(what: Path) -> None:
        known.update(chain.from_iterable(read_file(PageChecksums(path).path).records))
        store.apply(entry(3, "b"))
        store.commit()
        backfill(what)

    monkeypatch.setattr(wal, "backfill", while_the_loop_goes_on)
    store.copy_wal()
    assert known.issuperset(_page_checksums(path))
    store.close()
