"""A WAL that a snapshot copy or a table comparison has pinned is released without long work on the event loop."""

import shutil
from contextlib import closing

import pytest
from structlog.testing import CapturingLogger

from fencepost.cluster.entry import COMPARE, REGULAR
from fencepost.cluster.messages import Append
from fencepost.cluster.raft import integrity, maintenance
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage import contents, disk_space, wal
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from fencepost.cluster.storage.sqlite import open_reader
from tests.support.raft import ReplicaHarness
from tests.support.state_machine import appended

STEP = 100_000
BULK = [REGULAR + b"%d" % n + b"x" * 20_000 for n in range(20)]


@pytest.fixture
def follower(tmp_path, monkeypatch):
    monkeypatch.setattr(wal, "STEP_BYTES", STEP)
    monkeypatch.setattr(contents, "SLICE_BYTES", 1)
    harness = ReplicaHarness(tmp_path / "voter", bounds=Bounds(wal_bytes=STEP // 2))
    with closing(harness.replica):
        harness.link("node2")
        yield harness


def save(follower, *commands):
    """Replicate and apply the commands, and commit them to the checkpoint's WAL."""
    log = follower.log
    entries = tuple((1, command) for command in commands)
    follower.receive("node2", 1, Append(log.last_index + len(entries), log.last_index, log.last_term, entries))
    while follower.checkpoint.applied_index < log.last_index:
        follower.catch_up()
    follower.checkpoint.commit()


def run_maintenance(follower):
    """Let one round of background work start, run and be collected."""
    follower.wait(0.12)
    follower.executor.run_all()
    follower.replica.tick()


@pytest.mark.parametrize("name", ["raft.db", "checkpoint.db"])
def test_a_large_wal_shrinks_in_steps_without_further_writes(follower, name):
    save(follower, *BULK)
    before = wal.size(follower.home / name)
    for step in range(1, 4):
        run_maintenance(follower)
        assert wal.size(follower.home / name) == before - step * STEP
    for _ in range(before // STEP):
        run_maintenance(follower)
    assert wal.size(follower.home / name) < follower.bounds.wal_bytes


@pytest.mark.parametrize("later", [[], [REGULAR + b"later"]])
def test_a_crash_between_steps_loses_nothing(follower, tmp_path, later):
    save(follower, *BULK)
    run_maintenance(follower)
    save(follower, *later)
    shutil.copytree(follower.home, tmp_path / "crashed", ignore=shutil.ignore_patterns("*-shm"))
    restarted = ReplicaHarness(tmp_path / "crashed")
    with closing(restarted.replica):
        assert (restarted.replica.not_ready_reason, restarted.checkpoint.is_unverified) == (None, False)
        assert restarted.log.entries == follower.log.entries
        assert restarted.replica.read(appended) == [command[1:].decode() for command in BULK + later]


def test_the_loop_does_not_copy_what_a_reader_held_back(follower):
    path = follower.checkpoint.path
    with closing(open_reader(path)) as reader:
        reader.execute("BEGIN")
        appended(reader)
        save(follower, *BULK)
        follower.wait(0.12)
        follower.executor.run_all()
    follower.replica.tick()
    assert path.stat().st_size < STEP
    run_maintenance(follower)
    assert follower.checkpoint.durable_index == follower.log.last_index


def test_a_scan_postpones_the_checkpoint_of_the_wal_that_it_pins(follower):
    save(follower, COMPARE, *BULK)
    while wal.size(follower.home / "raft.db"):
        follower.log.finish_wal()
    run_maintenance(follower)
    follower.wait(0.3)
    assert follower.executor.waiting == 1, "only the scan's slice"
    for _ in range(20):
        run_maintenance(follower)
    assert follower.replica._integrity.digests().contents
    assert follower.checkpoint.durable_index == follower.log.last_index


@pytest.mark.parametrize(("limit", "why"), [("MAX_WAL_BYTES", "retain fewer runs"), ("SMALL_WAL_BYTES", "disk space")])
def test_an_aborted_scan_is_logged(follower, monkeypatch, limit, why):
    monkeypatch.setattr(integrity, limit, STEP)
    follower.free_bytes = RESERVE_BYTES + STEP
    monkeypatch.setattr(integrity, "_log", logger := CapturingLogger())
    save(follower, COMPARE, *BULK)
    for _ in range(2):
        run_maintenance(follower)
    (line,) = logger.calls
    assert (line.method_name, line.args) == ("warning", ("table comparison aborted",))
    assert why in line.kwargs["why"]
    assert follower.checkpoint.scan is None


def grow_wal_without_growing_the_file(follower):
    """Commit the same pages many times behind a reader; return the WAL's size."""
    with closing(open_reader(follower.checkpoint.path)) as reader:
        reader.execute("BEGIN")
        appended(reader)
        for number in range(40):
            save(follower, REGULAR + b"%d" % number)
    size = wal.size(follower.checkpoint.path)
    assert 2 * STEP < size < 50 * STEP
    return size


def test_a_wal_larger_than_the_free_space_is_emptied_if_the_file_need_not_grow(follower, monkeypatch):
    monkeypatch.setattr(wal, "STEP_BYTES", 100 * STEP)
    grow_wal_without_growing_the_file(follower)
    monkeypatch.setattr(maintenance, "MOVABLE_BYTES", wal.size(follower.log.path))
    follower.free_bytes = RESERVE_BYTES + STEP
    for _ in range(3):
        run_maintenance(follower)
    assert wal.size(follower.checkpoint.path) == 0


@pytest.mark.parametrize(
    ("missing", "movable", "recovers"),
    [(STEP, 0, True), (50 * STEP, 0, False), (STEP, RESERVE_BYTES, False)],
    ids=["frees enough", "frees too little", "does not fit"],
)
def test_a_full_voter_empties_a_wal_that_keeps_its_disk_full(follower, monkeypatch, missing, movable, recovers):
    monkeypatch.setattr(wal, "STEP_BYTES", 100 * STEP)
    monkeypatch.setattr(disk_space, "RECOVERY_BYTES", STEP // 2)
    monkeypatch.setattr(maintenance, "MOVABLE_BYTES", movable)
    path, before = follower.checkpoint.path, grow_wal_without_growing_the_file(follower)
    for _ in range(4):
        follower.free_bytes = RESERVE_BYTES - missing + before - wal.size(path)
        run_maintenance(follower)
    assert (wal.size(path), follower.replica.not_ready_reason is None) == (0 if recovers else before, recovers)
    assert follower.replica.read(appended) == [str(number) for number in range(40)]


def test_a_full_voter_empties_its_wal_once_that_fits(follower, monkeypatch):
    monkeypatch.setattr(wal, "STEP_BYTES", 100 * STEP)
    monkeypatch.setattr(disk_space, "RECOVERY_BYTES", STEP // 2)
    before = grow_wal_without_growing_the_file(follower)
    for free_bytes, size in ((0, before), (RESERVE_BYTES - STEP, 0)):
        follower.free_bytes = free_bytes
        for _ in range(4):
            run_maintenance(follower)
        assert wal.size(follower.checkpoint.path) == size


@pytest.mark.parametrize("free_mib", [31, 33], ids=["full", "nearly full"])
def test_the_wal_of_a_compacted_log_does_not_keep_the_disk_full(tmp_path, free_mib):
    """With the real limits. Debian's SQLite overwrites deleted rows, so dropping entries writes them all again."""
    follower = ReplicaHarness(tmp_path, bounds=Bounds(keep_entries=1))
    with closing(follower.replica):
        follower.link("node2")
        follower.log._db.execute("PRAGMA secure_delete = ON")
        for _ in range(40):
            save(follower, REGULAR + b"x" * 500_000)
        run_maintenance(follower)
        save(follower, REGULAR + b"its sync writes the compaction")
        before = wal.size(follower.log.path)
        assert before > 18 << 20

        for _ in range(4):
            follower.free_bytes = (free_mib << 20) + before - wal.size(follower.log.path)
            run_maintenance(follower)
        assert wal.size(follower.log.path) < 1 << 20
        assert follower.replica.not_ready_reason is None
