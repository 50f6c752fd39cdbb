"""What a voter makes of a checkpoint.db in which a byte has changed while it was down."""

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
from tests.rigs.raft import Bench
from tests.rigs.state_machine import appended

SMALL = Bounds(every_entries=20, keep_entries=5)
COUNT = 50
SAVED_S = MAX_UNSAVED_S + 0.2


def stopped(home: Path, *, voters: int = 3, compacted: bool = True) -> Bench:
    """Return a voter that has applied some commands and has ended; its log no longer holds them all."""
    bench = Bench(home, voters=voters, bounds=SMALL if compacted else DEFAULT_BOUNDS)
    if voters == 1:
        bench.wait(1.0)
        for n in range(COUNT):
            bench.replica.propose(b"op%d" % n, lambda _: None)
        bench.wait(0.1)
    else:
        bench.link("node2")
        entries = tuple((1, b"\x00op%d" % n) for n in range(COUNT))
        bench.hear("node2", 1, Append(COUNT + 1, 1, 0, entries))
        bench.catch_up()
    bench.wait(SAVED_S)
    bench.executor.run_all()
    bench.wait(0.2)
    assert (bench.log.first_index > 1) is compacted
    bench.log.set_term(bench.log.term + 1, None)  # the file follows with the next write
    bench.log.sync()
    bench.replica.close()
    return bench


def change(bench: Bench, old: bytes = b"op7", new: bytes = b"op9") -> None:
    path = bench.home / "checkpoint.db"
    content = path.read_bytes()
    assert old in content
    path.write_bytes(content.replace(old, new, 1))


@pytest.mark.parametrize("compacted", [True, False])
def test_a_voter_decides_nothing_until_it_has_a_leaders_copy_and_keeps_the_file_that_long(
    tmp_path: Path, *, compacted: bool
) -> None:
    bench = stopped(tmp_path, compacted=compacted)
    change(bench)
    for _ in range(2):  # a restart changes nothing about it
        bench.open()
        assert "checkpoint.db is corrupt" in str(bench.replica.status().trouble)
        assert bench.replica.status().no_tables, "whoever asks would take them for an empty cluster's"
        link = bench.link("node2")
        bench.wait(3.0)
        assert {frame.message for frame in link.sent(Digests)} == {Digests()}, "the others would compare with nothing"
        assert (bench.replica.leadership.role, bench.replica.read(appended)) == ("follower", [])
        assert b"op9" in (tmp_path / QUARANTINE_FILE).read_bytes()
        bench.replica.close()


def test_a_start_that_was_cut_short_while_the_file_gave_way_goes_on_from_there(tmp_path: Path) -> None:
    bench = stopped(tmp_path)
    quarantine_file(tmp_path / "checkpoint.db", is_needed=True)
    for leftover in (None, b""):
        if leftover is not None:
            (tmp_path / "checkpoint.db").write_bytes(leftover)
        bench.open()
        assert bench.checkpoint.is_placeholder
        bench.replica.close()


def test_a_lone_voter_makes_its_tables_again_from_a_whole_log(tmp_path: Path) -> None:
    bench = stopped(tmp_path, voters=1, compacted=False)
    change(bench)
    bench.open()
    bench.wait(1.0)
    assert bench.replica.read(appended) == [f"op{n}" for n in range(COUNT)]
    assert bench.replica.status().trouble is None
    bench.replica.close()


def test_a_lone_voter_without_a_whole_log_does_not_start_until_somebody_says_that_the_file_is_right(
    tmp_path: Path,
) -> None:
    bench = stopped(tmp_path, voters=1)
    change(bench)
    before = (tmp_path / "checkpoint.db").read_bytes()
    for _ in range(2):
        with pytest.raises(Unfit, match=r"restore a backup .*remove checkpoint\.sums"), advising_restore(alone=True):
            bench.open()
        bench.checkpoint.close()
        bench.log.close()
    assert (tmp_path / "checkpoint.db").read_bytes() == before
    (tmp_path / "checkpoint.sums").unlink()
    bench.open()
    assert bench.replica.read(appended).count("op9") == 2
    bench.replica.close()


def test_a_start_beside_another_reader_believes_the_file_and_goes_on_with_its_sums(tmp_path: Path) -> None:
    """The reader keeps the newest pages from being copied into the file, so it is as after no commit."""
    bench = Bench(tmp_path / "voter")
    bench.link("node2")
    bench.hear("node2", 1, Append(3, 1, 0, ((1, b"\x00a"), (1, b"\x00b"))))
    bench.catch_up()
    bench.wait(SAVED_S)
    left = tmp_path / "left"
    shutil.copytree(bench.home, left, ignore=shutil.ignore_patterns("*-shm"))
    bench.replica.close()
    reader = sqlite3.connect(left / "checkpoint.db", isolation_level=None)
    reader.execute("BEGIN")
    reader.execute("SELECT * FROM appended").fetchall()
    bench = Bench(left)
    assert (bench.replica.status().trouble, bench.replica.read(appended)) == (None, ["a", "b"])
    reader.close()
    bench.executor.run_all()
    assert bench.checkpoint.finish_wal()
    bench.replica.close()
    bench.open()
    assert (bench.replica.status().trouble, bench.replica.read(appended)) == (None, ["a", "b"])
    bench.replica.close()


def test_a_doubt_that_comes_up_when_a_copy_is_there_already_ends_with_it(tmp_path: Path) -> None:
    """A tick looks at what a thread has read of the tables after its commits, and the next one begins with the copy."""
    ahead, bench = Bench(tmp_path / "ahead"), Bench(tmp_path / "voter")
    ahead.link("node2")
    ahead.hear("node2", 1, Append(3, 1, 0, ((1, b"\x00a"), (1, b"\x00b"))))
    ahead.catch_up()
    ahead.wait(SAVED_S)
    copy = make_copy(ahead.home / "checkpoint.db", tmp_path / "copy")
    content = copy.path.read_bytes()
    bench.link("node2")
    bench.hear("node2", 1, Append(1, 1, 0, ()))
    bench.hear("node2", 1, Piece(copy.index, copy.term, copy.digest, copy.total, 0, zlib.crc32(content), content))
    bench.executor.run_all()
    bench.replica._integrity.mark_corrupt("it cannot be read")
    bench.replica.tick()
    assert (bench.replica.status().trouble, bench.replica.read(appended)) == (None, ["a", "b"])
    for each in (ahead, bench):
        each.replica.close()
