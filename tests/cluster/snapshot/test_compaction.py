import shutil
import sqlite3
from pathlib import Path

import pytest

from fencepost.cluster.entry import NO_OP, Entry
from fencepost.cluster.errors import FailStop, Unfit
from fencepost.cluster.messages import Append, Matched
from fencepost.cluster.raft.maintenance import MOVABLE_BYTES
from fencepost.cluster.raft.proposals import Outcome
from fencepost.cluster.snapshot.compaction import DEFAULT_BOUNDS, Bounds, first_index_to_keep
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from tests.support.raft import ReplicaHarness, become_leader, identity
from tests.support.state_machine import AppendMachine, appended


def log_of(first: int, last: int, size: int = 10) -> list[Entry]:
    return [Entry(bytes(size), index, 1) for index in range(first, last + 1)]


@pytest.mark.parametrize(
    ("limit", "keep_entries", "keep_bytes", "start"),
    [
        (100, 30, 10_000, 70),
        (100, 30, 95, 91),  # nine entries are 90 bytes
        (100, 30, 5, 100),
        (20, 30, 10_000, 11),
        (11, 30, 10_000, 11),
        (1, 30, 10_000, 11),  # nothing is durable yet
    ],
)
def test_compaction_keeps_a_bounded_tail_below_the_durable_index(
    limit: int, keep_entries: int, keep_bytes: int, start: int
) -> None:
    bounds = Bounds(keep_entries=keep_entries, keep_bytes=keep_bytes)
    assert first_index_to_keep(log_of(11, 120), limit, bounds) == start


SMALL = Bounds(every_entries=20, keep_entries=5)


@pytest.fixture
def harness(tmp_path: Path) -> ReplicaHarness:
    harness = ReplicaHarness(tmp_path, bounds=SMALL)
    harness.link("node2", "s2")
    harness.replica.tick()
    return harness


def feed(harness: ReplicaHarness, count: int, size: int = 1) -> None:
    """Let the leader node2 append, commit and apply `count` more entries."""
    log = harness.log
    entries = tuple((1, b"\x00" + b"x" * size + b"%d" % (log.last_index + n)) for n in range(count))
    last = log.last_index + count
    harness.receive("node2", 1, Append(last, log.last_index, log.last_term, entries))
    harness.catch_up()
    harness.wait(0.2)


def test_the_log_is_compacted_only_after_the_checkpoint_is_durable(harness: ReplicaHarness) -> None:
    feed(harness, 50)
    assert harness.checkpoint.applied_index == 51
    assert (harness.executor.waiting, harness.log.first_index) == (1, 1), "applied and committed is not yet on disk"
    harness.executor.run_all()
    harness.replica.tick()
    assert (harness.checkpoint.durable_index, harness.log.first_index) == (51, 46)
    assert wal.size(harness.home / "checkpoint.db") == 0


def test_a_restart_resumes_from_the_compacted_log(harness: ReplicaHarness) -> None:
    feed(harness, 50)
    harness.executor.run_all()
    feed(harness, 10)
    harness.replica.close()
    harness.open()
    assert [entry.index for entry in harness.log.entries] == list(range(46, 62))
    assert (harness.log.last_index, harness.checkpoint.applied_index, harness.log.commit_index) == (61, 61, 61)
    harness.link("node2", "s3")
    feed(harness, 10)
    assert harness.checkpoint.applied_index == 71
    harness.replica.close()


def test_wals_of_a_busy_voter_stay_bounded(tmp_path: Path) -> None:
    harness = ReplicaHarness(tmp_path, bounds=Bounds(wal_bytes=200_000, every_entries=1 << 40))
    harness.link("node2", "s2")
    most = 0
    for _ in range(40):
        feed(harness, 20, size=2000)
        harness.executor.run_all()
        most = max(most, wal.size(tmp_path / "raft.db"), wal.size(tmp_path / "checkpoint.db"))
    assert 200_000 < most < 700_000
    harness.replica.close()


def test_a_continuously_busy_leader_is_compacted_too(tmp_path: Path) -> None:
    harness = ReplicaHarness(tmp_path, bounds=SMALL)
    for peer in ("node2", "node3"):
        harness.link(peer, f"s-{peer}")
    harness.replica.tick()
    term, outcomes, idle = become_leader(harness), list[Outcome](), 0
    for _ in range(80):
        harness.clock.mono += 0.02
        harness.replica.propose(b"work", outcomes.append)
        harness.receive("node2", term, Matched(harness.log.last_index))
        harness.executor.run_all()
        idle += not harness.checkpoint.entries_in_trial
    assert (len(outcomes) > 70, idle < 10) == (True, True)
    assert harness.log.first_index > 40
    harness.replica.close()


def test_c78_a_long_reader_keeps_the_log_until_it_ends(harness: ReplicaHarness) -> None:
    """The WAL cannot be copied past the reader, so nothing that the file lacks is dropped."""
    reader = sqlite3.connect(harness.home / "checkpoint.db", isolation_level=None)
    reader.execute("BEGIN")
    reader.execute("SELECT * FROM appended").fetchall()
    for _ in range(10):
        feed(harness, 50)
        harness.executor.run_all()
    assert (harness.log.first_index, harness.checkpoint.durable_index) == (1, 1)
    assert restarted(harness) == harness.checkpoint.digest
    reader.close()
    feed(harness, 50)
    harness.executor.run_all()
    harness.wait(0.2)
    assert harness.log.first_index == harness.log.last_index - SMALL.keep_entries
    assert wal.size(harness.home / "checkpoint.db") == 0
    harness.replica.close()


@pytest.mark.exhaustive
def test_c78_50000_commands_behind_a_long_reader_survive_and_are_then_compacted(tmp_path: Path) -> None:
    harness = ReplicaHarness(tmp_path / "voter")
    harness.link("node2", "s2")
    harness.replica.tick()
    feed(harness, 1)
    reader = sqlite3.connect(harness.home / "checkpoint.db", isolation_level=None)
    reader.execute("BEGIN")
    reader.execute("SELECT * FROM appended").fetchall()
    for _ in range(100):
        feed(harness, 500)
        harness.executor.run_all()
    assert harness.log.first_index == 1
    assert restarted(harness) == harness.checkpoint.digest
    reader.close()
    for _ in range(3):
        feed(harness, 1)
        harness.executor.run_all()
    assert harness.log.last_index - harness.log.first_index < DEFAULT_BOUNDS.keep_entries + 10
    assert wal.size(harness.home / "checkpoint.db") + wal.size(harness.home / "raft.db") < DEFAULT_BOUNDS.wal_bytes
    harness.replica.close()


def restarted(harness: ReplicaHarness) -> bytes:
    """Start on a copy of the folder as kill -9 leaves it, apply what its log holds, and return the running digest."""
    copy = harness.home.parent / "crashed"
    shutil.copytree(harness.home, copy, ignore=shutil.ignore_patterns("*-shm"))
    log = LogStore(copy / "raft.db")
    checkpoint = CheckpointStore(copy / "checkpoint.db", harness.identity, AppendMachine(), log.first_index)
    for entry in log.entries_after(checkpoint.applied_index, harness.log.last_index):
        checkpoint.apply(entry)
    log.close()
    checkpoint.close()
    return checkpoint.digest


def test_a_disk_that_fails_while_a_wal_is_copied_stops_the_voter(
    harness: ReplicaHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: Path) -> None:
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(wal, "backfill", fail)
    feed(harness, 50)
    harness.executor.run_all()
    with pytest.raises(FailStop, match="disk I/O"):
        harness.replica.tick()


def test_a_checkpoint_the_log_cannot_rebuild_is_unfit_and_nothing_is_created(harness: ReplicaHarness) -> None:
    feed(harness, 10)
    assert harness.checkpoint.finish_wal()
    older = (harness.home / "checkpoint.db").read_bytes()
    feed(harness, 50)
    harness.executor.run_all()
    feed(harness, 1)
    harness.replica.close()
    path = harness.home / "checkpoint.db"
    path.unlink()
    for content, what in ((None, "missing"), (b"", "empty"), (older, "stops at entry 11")):
        if content is not None:
            path.write_bytes(content)
        with pytest.raises(Unfit, match=what) as unfit:
            CheckpointStore(path, harness.identity, AppendMachine(), 56)
        assert "\n" not in str(unfit.value)
        assert path.exists() == (content is not None)


def test_only_committed_and_synced_entries_are_compacted(harness: ReplicaHarness) -> None:
    feed(harness, 10)
    harness.log.append(b"\x00tail", 12, 1)
    for index in (12, 13):
        with pytest.raises(FailStop):
            harness.log.compact_to(index)
    harness.log.compact_to(11)
    harness.log.compact_to(5)
    assert harness.log.first_index == 11
    with pytest.raises(FailStop):
        harness.log.entry(10)
    harness.replica.close()


def test_a_batch_overlapping_the_compacted_prefix_is_accepted(harness: ReplicaHarness) -> None:
    feed(harness, 50)
    harness.executor.run_all()
    harness.replica.tick()
    entries = {entry.index: entry for entry in harness.log.entries}
    first, before = harness.log.first_index, harness.replica.status()
    old = (1, b"\x00x42")
    held = tuple((entry.term, entry.command) for entry in entries.values() if entry.index > first)
    harness.receive("node2", 1, Append(first - 2, first - 4, 1, (old,)))  # all of it is compacted
    harness.receive("node2", 1, Append(51, first - 3, 1, (old, old, (1, entries[first].command), *held)))
    assert harness.replica.status() == before
    assert [frame.message.index for frame in harness.links["node2"].frames[-2:]] == [first - 3, 51]
    with pytest.raises(FailStop, match="contradicts"):
        harness.receive("node2", 2, Append(51, first - 2, 1, ((1, b"\x00"), (2, NO_OP), (2, NO_OP))))


def test_reads_work_after_compaction(harness: ReplicaHarness) -> None:
    feed(harness, 50)
    harness.executor.run_all()
    harness.replica.tick()
    assert len(harness.replica.read(appended)) == 50
    assert identity().cluster_id == harness.identity.cluster_id
    harness.replica.close()


def test_due_wals_can_be_checkpointed_on_a_full_disk() -> None:
    """Else a voter that runs out of space could never give back what its WALs take."""
    assert 2 * DEFAULT_BOUNDS.wal_bytes <= MOVABLE_BYTES
