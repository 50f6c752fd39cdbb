"""Startup with a checkpoint.db that was corrupted while the voter was down."""

import shutil
import sqlite3
import zlib
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit, advising_restore
from fencepost.cluster.messages import Append, Digests, Piece
from fencepost.cluster.raft.maintenance import MAX_UNSAVED_S
from fencepost.cluster.snapshot.compaction import DEFAULT_BOUNDS, Bounds
from fencepost.cluster.snapshot.copy import make_copy
from fencepost.cluster.storage.checkpoint_db_file import QUARANTINE_FILE, quarantine_file
from tests.support.raft import ReplicaHarness
from tests.support.state_machine import appended

SMALL = Bounds(every_entries=20, keep_entries=5)
COUNT = 50
SAVED_S = MAX_UNSAVED_S + 0.2


def stopped(home: Path, *, voters: int = 3, compacted: bool = True) -> ReplicaHarness:
    """Return a voter that has applied some commands and has ended; its log no longer holds them all."""
    harness = ReplicaHarness(home, voters=voters, bounds=SMALL if compacted else DEFAULT_BOUNDS)
    if voters == 1:
        harness.wait(1.0)
        for n in range(COUNT):
            harness.replica.propose(b"op%d" % n, lambda _: None)
        harness.wait(0.1)
    else:
        harness.link("node2")
        entries = tuple((1, b"\x00op%d" % n) for n in range(COUNT))
        harness.receive("node2", 1, Append(COUNT + 1, 1, 0, entries))
        harness.catch_up()
    harness.wait(SAVED_S)
    harness.executor.run_all()
    harness.wait(0.2)
    assert (harness.log.first_index > 1) is compacted
    harness.log.set_term(harness.log.term + 1, None)  # the file follows with the next write
    harness.log.sync()
    harness.replica.close()
    return harness


def change(harness: ReplicaHarness, old: bytes = b"op7", new: bytes = b"op9") -> None:
    path = harness.home / "checkpoint.db"
    content = path.read_bytes()
    assert old in content
    path.write_bytes(content.replace(old, new, 1))


@pytest.mark.parametrize("compacted", [True, False])
def test_a_corrupt_checkpoint_is_quarantined_until_a_snapshot_arrives(tmp_path: Path, *, compacted: bool) -> None:
    harness = stopped(tmp_path, compacted=compacted)
    change(harness)
    for _ in range(2):  # a restart changes nothing about it
        harness.open()
        assert "checkpoint.db is corrupt" in str(harness.replica.status().trouble)
        assert harness.replica.status().no_tables, "whoever asks would take them for an empty cluster's"
        link = harness.link("node2")
        harness.wait(3.0)
        assert {frame.message for frame in link.sent(Digests)} == {Digests()}, "the others would compare with nothing"
        assert (harness.replica.leadership.role, harness.replica.read(appended)) == ("follower", [])
        assert b"op9" in (tmp_path / QUARANTINE_FILE).read_bytes()
        harness.replica.close()


def test_a_start_interrupted_during_quarantine_resumes(tmp_path: Path) -> None:
    harness = stopped(tmp_path)
    quarantine_file(tmp_path / "checkpoint.db", is_needed=True)
    for leftover in (None, b""):
        if leftover is not None:
            (tmp_path / "checkpoint.db").write_bytes(leftover)
        harness.open()
        assert harness.checkpoint.is_placeholder
        harness.replica.close()


def test_a_lone_voter_rebuilds_its_tables_from_a_complete_log(tmp_path: Path) -> None:
    harness = stopped(tmp_path, voters=1, compacted=False)
    change(harness)
    harness.open()
    harness.wait(1.0)
    assert harness.replica.read(appended) == [f"op{n}" for n in range(COUNT)]
    assert harness.replica.status().trouble is None
    harness.replica.close()


def test_a_lone_voter_with_a_compacted_log_needs_an_override_to_start(
    tmp_path: Path,
) -> None:
    harness = stopped(tmp_path, voters=1)
    change(harness)
    before = (tmp_path / "checkpoint.db").read_bytes()
    for _ in range(2):
        with pytest.raises(Unfit, match=r"restore a backup .*remove checkpoint\.sums"), advising_restore(alone=True):
            harness.open()
        harness.checkpoint.close()
        harness.log.close()
    assert (tmp_path / "checkpoint.db").read_bytes() == before
    (tmp_path / "checkpoint.sums").unlink()
    harness.open()
    assert harness.replica.read(appended).count("op9") == 2
    harness.replica.close()


def test_a_start_with_a_concurrent_reader_trusts_the_file_and_keeps_checksums(tmp_path: Path) -> None:
    """The reader keeps the newest pages from being copied into the file, so it is as after no commit."""
    harness = ReplicaHarness(tmp_path / "voter")
    harness.link("node2")
    harness.receive("node2", 1, Append(3, 1, 0, ((1, b"\x00a"), (1, b"\x00b"))))
    harness.catch_up()
    harness.wait(SAVED_S)
    left = tmp_path / "left"
    shutil.copytree(harness.home, left, ignore=shutil.ignore_patterns("*-shm"))
    harness.replica.close()
    reader = sqlite3.connect(left / "checkpoint.db", isolation_level=None)
    reader.execute("BEGIN")
    reader.execute("SELECT * FROM appended").fetchall()
    harness = ReplicaHarness(left)
    assert (harness.replica.status().trouble, harness.replica.read(appended)) == (None, ["a", "b"])
    reader.close()
    harness.executor.run_all()
    assert harness.checkpoint.finish_wal()
    harness.replica.close()
    harness.open()
    assert (harness.replica.status().trouble, harness.replica.read(appended)) == (None, ["a", "b"])
    harness.replica.close()


def test_a_pending_snapshot_clears_newly_detected_corruption(tmp_path: Path) -> None:
    """A tick looks at what a thread has read of the tables after its commits, and the next one begins with the copy."""
    ahead, harness = ReplicaHarness(tmp_path / "ahead"), ReplicaHarness(tmp_path / "voter")
    ahead.link("node2")
    ahead.receive("node2", 1, Append(3, 1, 0, ((1, b"\x00a"), (1, b"\x00b"))))
    ahead.catch_up()
    ahead.wait(SAVED_S)
    copy = make_copy(ahead.home / "checkpoint.db", tmp_path / "copy")
    content = copy.path.read_bytes()
    harness.link("node2")
    harness.receive("node2", 1, Append(1, 1, 0, ()))
    harness.receive("node2", 1, Piece(copy.index, copy.term, copy.digest, copy.total, 0, zlib.crc32(content), content))
    harness.executor.run_all()
    harness.replica._integrity.mark_corrupt("it cannot be read")
    harness.replica.tick()
    assert (harness.replica.status().trouble, harness.replica.read(appended)) == (None, ["a", "b"])
    for each in (ahead, harness):
        each.replica.close()
