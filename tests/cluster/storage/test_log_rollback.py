"""The high-water mark of raft.db: when it is written, and how startup detects a rolled-back file."""

import shutil
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from fencepost import fsync
from fencepost.cluster.errors import FailStop, Unfit
from fencepost.cluster.storage import raft_db_schema
from fencepost.cluster.storage.high_water_mark import MarkFile
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.rollback import Floor, Mark
from tests.support.raft import identity


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "now").mkdir()
    raft_db_schema.create(tmp_path / "now" / "raft.db", identity())
    return tmp_path / "now" / "raft.db"


class Watched(MarkFile):
    """The real file; tells what the disk holds at each act, and fails from a chosen one on."""

    def __init__(self, path: Path, done: list[tuple[str, int]], acts: int = 1 << 30) -> None:
        super().__init__(path)
        self._path, self._done, self._acts = path, done, acts

    def _act(self, what: str) -> None:
        db = sqlite3.connect(self._path.with_name("raft.db"))
        self._done.append((what, db.execute("SELECT syncs FROM raft_state").fetchone()[0]))
        db.close()
        self._acts -= 1
        if self._acts < 0:
            raise OSError("the disk is gone")

    def write(self, content: bytes, offset: int) -> None:
        self._act("write")
        super().write(content, offset)

    def sync(self) -> None:
        self._act("sync")
        super().sync()


def grow(log: LogStore, term: int, entries: int = 1, vote: str | None = "node2") -> None:
    if term > log.term:
        log.set_term(term, vote)
    for _ in range(entries):
        log.append(b"\x00x", log.last_index + 1, term)
    log.sync()


def kept(path: Path, name: str = "then") -> Path:
    """Copy raft.db and its WAL, as a careless backup would."""
    to = path.parent.parent / name
    to.mkdir()
    for each in ("raft.db", "raft.db-wal"):
        if path.with_name(each).exists():
            shutil.copyfile(path.with_name(each), to / each)
    return to


def put_back(path: Path, copy: Path) -> None:
    for each in ("raft.db", "raft.db-wal", "raft.db-shm"):
        path.with_name(each).unlink(missing_ok=True)
        if (copy / each).exists():
            shutil.copyfile(copy / each, path.with_name(each))


def gone_back(path: Path) -> None:
    """Leave a disk that had come to entry 4 in term 3, with a raft.db of entry 2 in term 1."""
    log = LogStore(path)
    grow(log, 1)
    copy = kept(path)
    grow(log, 3, 2)
    log.close()
    put_back(path, copy)


# ---- what is written when


def test_the_mark_follows_each_sync_and_is_synced_only_for_a_term_or_a_vote(path: Path) -> None:
    done: list[tuple[str, int]] = []
    log = LogStore(path, lambda path: Watched(path, done))
    grow(log, 1)
    assert done == [("write", 1), ("sync", 1)], "after the commit that it tells of"
    grow(log, 1, 3)
    log.truncate_from(4)
    log.sync()
    assert done[2:] == [("write", 2), ("write", 3)]
    log.set_term(2, None)
    log.sync()
    log.set_term(2, "node3")
    log.sync()
    assert done[4:] == [("write", 4), ("sync", 4), ("write", 5), ("sync", 5)]
    log.set_commit(2)
    log.sync()
    assert len(done) == 8, "a commit index alone changes nothing that was promised"
    log.start_at(3, 1)
    assert done[8:] == [("write", 6)]
    assert log._mark.newest == Mark(6, 2, 3)
    log.close()


def test_a_mark_that_cannot_be_written_stops_the_voter(path: Path) -> None:
    log = LogStore(path, lambda path: Watched(path, [], acts=0))
    log.append(b"\x00x", 2, 0)
    with pytest.raises(FailStop, match=r"raft\.mark"):
        log.sync()
    log.close()


def test_a_start_syncs_recovered_state_before_using_it(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = LogStore(path)
    grow(log, 1)
    crashed = kept(path)  # the page cache has the WAL; whether the disk has it, nobody knows
    log.close()
    put_back(path, crashed)
    done: list[tuple[str, int]] = []
    monkeypatch.setattr(fsync, "sync_file", lambda path: done.append((path.name, 0)))
    log = LogStore(path, lambda path: Watched(path, done))
    assert done == [("raft.db-wal", 0)]
    log.persist_startup_state()
    assert done[1:] == [("write", 1), ("sync", 1)]
    log.close()


# ---- a file that went back


def test_a_rolled_back_log_keeps_its_term_and_loses_voting_rights(path: Path) -> None:
    gone_back(path)
    log = LogStore(path)
    assert (log.term, log.voted_for, log.last_index, log.floor) == (3, "node1", 2, Floor(3, 4))
    assert not log.may_vote
    assert "entry 4 in term 3" in str(log.problem)
    with pytest.raises(FailStop):
        log.set_term(3, "node3")
    log.close()


def test_a_log_that_lost_its_last_vote_does_not_vote_again_in_that_term(path: Path) -> None:
    log = LogStore(path)
    grow(log, 3, vote=None)
    copy = kept(path)
    log.set_term(3, "node2")
    log.sync()
    log.close()
    put_back(path, copy)
    log = LogStore(path)
    assert (log.term, log.voted_for) == (3, "node1")
    log.close()


@pytest.mark.parametrize("lost", [1, 2, 3])
def test_transactions_lost_from_the_wal_are_detected(path: Path, lost: int) -> None:
    log = LogStore(path)
    for _ in range(4):
        grow(log, 1)
    copy = kept(path)
    log.close()
    put_back(path, copy)
    wal = path.with_name("raft.db-wal")
    frame = 24 + 4096
    content = wal.read_bytes()
    commits = [at for at in range(32, len(content), frame) if content[at + 4 : at + 8] != bytes(4)]
    rotten = bytearray(content)
    rotten[commits[-lost] + 100] ^= 1  # SQLite stops reading there
    wal.write_bytes(rotten)
    log = LogStore(path)
    assert log.last_index == 5 - lost
    assert log.floor == Floor(1, 5)
    log.close()


@pytest.mark.parametrize("acts", range(5))
def test_a_rollback_is_still_detected_after_a_crash_during_startup(path: Path, acts: int) -> None:
    gone_back(path)
    done: list[tuple[str, int]] = []
    log = LogStore(path, lambda path: Watched(path, done, acts))
    if acts < 4:
        with pytest.raises(FailStop):
            log.persist_startup_state()
    else:
        log.persist_startup_state()
        assert done == [("write", 1), ("sync", 1), ("write", 3), ("sync", 3)]
    log.close()
    log = LogStore(path)
    assert (log.term, log.voted_for, log.floor) == (3, "node1", Floor(3, 4))
    log.close()


def settled(path: Path) -> LogStore:
    log = LogStore(path)
    log.persist_startup_state()
    return log


def test_a_rollback_persists_across_restarts_until_the_log_has_recovered(path: Path) -> None:
    gone_back(path)
    settled(path).close()
    log = settled(path)
    log.set_term(4, None)
    log.append(b"\x00old", 3, 1)
    log.append(b"\x00old", 4, 3)
    log.append(b"\x01", 5, 4)
    log.clear_floor_if_recovered(4, 4, 4)
    log.sync()
    log.close()
    log = settled(path)
    assert log.floor == Floor(3, 4), "its last entry is of an earlier term than the leader"
    log.clear_floor_if_recovered(4, 5, 4)
    assert log.may_vote
    log.sync()
    log.close()
    log = settled(path)
    assert (log.may_vote, log.problem) == (True, None)
    log.close()


def test_recovery_from_a_rollback_is_made_durable_in_the_same_sync(path: Path) -> None:
    gone_back(path)
    done: list[tuple[str, int]] = []
    log = LogStore(path, lambda path: Watched(path, done))
    log.persist_startup_state()
    grow(log, 3, 2)
    log.clear_floor_if_recovered(3, 4, 4)
    del done[:]
    log.sync()
    assert done == [("write", 5), ("sync", 5)]
    log.close()


def test_compacted_entries_do_not_prove_recovery(path: Path) -> None:
    gone_back(path)
    log = settled(path)
    log.start_at(9, 3)
    log.clear_floor_if_recovered(3, 8, 4)
    assert not log.may_vote
    log.clear_floor_if_recovered(3, 9, 9)
    assert log.may_vote
    log.close()


def test_a_second_rollback_before_recovery_raises_the_floor(path: Path) -> None:
    gone_back(path)
    log = settled(path)
    copy = kept(path, "again")
    grow(log, 5, 1, vote=None)
    log.close()
    put_back(path, copy)
    log = settled(path)
    assert (log.term, log.voted_for, log.floor) == (5, "node1", Floor(5, 3))
    log.close()


def test_a_stale_mark_is_updated_without_reporting_a_rollback(path: Path) -> None:
    log = LogStore(path)
    grow(log, 1)
    older = path.with_name("raft.mark").read_bytes()
    grow(log, 1, 5)
    log.close()
    path.with_name("raft.mark").write_bytes(older)
    log = settled(path)
    assert (log.floor, log._mark.newest) == (None, Mark(2, 1, 7))
    log.close()


@pytest.mark.parametrize("ruin", [lambda mark: mark.unlink(), lambda mark: mark.write_bytes(bytes(8192))])
def test_a_log_without_its_mark_is_unfit_and_left_unchanged(path: Path, ruin: Callable[[Path], None]) -> None:
    log = LogStore(path)
    grow(log, 1)
    log.close()
    ruin(path.with_name("raft.mark"))
    before = path.read_bytes()
    with pytest.raises(Unfit, match=r"raft\.mark"):
        LogStore(path)
    assert path.read_bytes() == before
