"""Guards around receiving and installing a snapshot."""

import zlib
from contextlib import closing

import pytest

from fencepost.cluster.messages import Append, Piece, PieceKept
from fencepost.cluster.raft.maintenance import MAX_UNSAVED_S, MIN_UNSAVED_BYTES, TARGET_STALL_S, staggered_save_delay_s
from fencepost.cluster.snapshot.copy import make_copy
from tests.support.raft import ReplicaHarness
from tests.support.state_machine import appended


@pytest.fixture
def snapshot(tmp_path):
    """A snapshot of the commands "a" and "b", committed in term 2."""
    source = ReplicaHarness(tmp_path / "source")
    with closing(source.replica):
        source.link("node2")
        source.receive("node2", 2, Append(3, 1, 0, ((2, b"\x00a"), (2, b"\x00b"))))
        source.catch_up()
        source.wait(MAX_UNSAVED_S + 0.2)
        return make_copy(source.home / "checkpoint.db", tmp_path / "snapshot")


@pytest.fixture
def follower(tmp_path):
    harness = ReplicaHarness(tmp_path / "follower")
    with closing(harness.replica):
        harness.link("node2")
        yield harness


def first_piece(snapshot, size=None):
    content = snapshot.path.read_bytes()[:size]
    return Piece(snapshot.index, snapshot.term, snapshot.digest, snapshot.total, 0, zlib.crc32(content), content)


def test_a_partial_snapshot_does_not_commit_stale_log_entries(follower, snapshot):
    follower.receive("node2", 1, Append(1, 1, 0, ((1, b"\x00stale"),)))
    follower.receive("node2", 2, Append(1, 1, 0, ()))
    follower.receive("node2", 2, first_piece(snapshot, 100))
    assert follower.links["node2"].sent(PieceKept)
    follower.receive("node2", 2, Append(1, 1, 0, ()))
    follower.catch_up()
    assert (follower.log.commit_index, follower.replica.read(appended)) == (1, [])


def test_a_snapshot_is_not_installed_while_a_backup_copies_the_checkpoint(follower, snapshot):
    follower.receive("node2", 2, Append(1, 1, 0, ()))
    follower.receive("node2", 2, first_piece(snapshot))
    follower.executor.run_all()
    backup = follower.replica._maintenance.start_backup_copy()
    follower.replica.tick()
    assert follower.replica.read(appended) == []
    follower.executor.run_all()
    backup.result().file.close()
    follower.replica.tick()
    assert follower.replica.read(appended) == ["a", "b"]


@pytest.mark.parametrize("saved_ms", [0, 150, 999, 1_767_225_601_700])
def test_busy_voters_save_at_different_times_between_whole_seconds(saved_ms):
    delays_s = [staggered_save_delay_s(rank, saved_ms) for rank in range(5)]
    assert all(0 < each <= MAX_UNSAVED_S for each in delays_s)
    assert sorted(round(saved_ms + 1000 * each) % 2000 for each in delays_s) == [150, 450, 750, 1150, 1450]


def test_a_slow_save_does_not_shift_the_next_one(follower, monkeypatch):
    clock, commit, saves_ms = follower.clock, follower.checkpoint.commit, []

    def advance(ms):
        clock.mono, clock.wall = clock.mono + ms / 1000, clock.wall + ms

    def commit_slowly():
        saves_ms.append(clock.wall % 10_000)
        commit()
        advance(300)

    monkeypatch.setattr("fencepost.cluster.raft.maintenance.LARGE_SAVE_BYTES", 1)
    monkeypatch.setattr(follower.checkpoint, "commit", commit_slowly)
    for index in range(1, 22):
        advance(200)
        follower.receive("node2", 1, Append(index + 1, index, min(index - 1, 1), ((1, b"\x00a"),)), tick=False)
        follower.checkpoint.unsaved_bytes = 1
        follower.replica.tick()
    assert saves_ms == [200, 2_300, 4_200]  # the first ticks after 150 ms past an even second


@pytest.mark.parametrize(
    ("first_share", "rows_s_per_mib", "pages_s_per_mib", "expected_saves"),
    [
        pytest.param(1, 0.035, 0.008, 3, id="a burst of jobs: 32, 128 and 512 KiB, and then not for 1.5 MiB"),
        pytest.param(1, 0.05, 0.2, 13, id="large tables: every 190 KiB"),
        pytest.param(0.1, 0.05, 0.2, 13, id="large tables, after commands that were cheap to save"),
    ],
)
def test_saves_come_sooner_only_if_they_would_take_long(
    follower, monkeypatch, first_share, rows_s_per_mib, pages_s_per_mib, expected_saves
):
    clock, checkpoint, stalls_s = follower.clock, follower.checkpoint, []
    write, commit = checkpoint.write, checkpoint.commit
    command = b"\x00" + b"a" * 8_191

    def weighted_mib():
        return checkpoint.unsaved_bytes / 2**20 * (1 if stalls_s else first_share)

    def write_at_that_rate():
        if checkpoint.needs_flush:
            clock.mono += weighted_mib() * rows_s_per_mib
        write()

    def commit_at_that_rate():
        unsaved_mib = weighted_mib()
        stalls_s.append(unsaved_mib * (rows_s_per_mib + 2 * pages_s_per_mib))  # with a copy from the WAL
        commit()
        clock.mono += unsaved_mib * pages_s_per_mib

    monkeypatch.setattr(checkpoint, "write", write_at_that_rate)
    monkeypatch.setattr(checkpoint, "commit", commit_at_that_rate)
    for index in range(1, 285):
        follower.receive("node2", 1, Append(index + 1, index, min(index - 1, 1), ((1, command),)))
        follower.replica.tick()
    assert len(stalls_s) == expected_saves
    assert max(stalls_s) < 1.2 * TARGET_STALL_S


def test_a_long_write_of_rows_leaves_the_pages_to_the_next_tick(follower, monkeypatch):
    checkpoint, write, ticks = follower.checkpoint, follower.checkpoint.write, []

    def write_slowly():
        follower.clock.mono += 0.08 * checkpoint.needs_flush
        write()

    monkeypatch.setattr(checkpoint, "write", write_slowly)
    follower.receive("node2", 1, Append(2, 1, 0, ((1, b"\x00" + b"a" * MIN_UNSAVED_BYTES),)), tick=False)
    for _ in range(4):
        follower.replica.tick()
        ticks.append((checkpoint.applied_index, checkpoint.needs_flush, checkpoint.unsaved_bytes > 0))
    written = ticks.index((2, False, True))
    assert ticks[written + 1] == (2, False, False)


def test_a_long_apply_and_a_long_save_never_share_a_tick(follower, monkeypatch):
    clock, ticks = follower.clock, []

    def slowly(name):
        original = getattr(follower.checkpoint, name)

        def call(*arguments):
            ticks[-1].append(name)
            clock.mono += 0.15
            return original(*arguments)

        monkeypatch.setattr(follower.checkpoint, name, call)

    slowly("apply")
    slowly("commit")
    monkeypatch.setattr("fencepost.cluster.raft.applying.MAX_DEFERRED_ENTRIES", 0)
    follower.receive("node2", 1, Append(31, 1, 0, ((1, b"\x00a"),) * 30), tick=False)
    for _ in range(34):
        ticks.append([])
        follower.receive("node2", 1, Append(31, 1, 0, ()))
    assert ticks.count(["apply"]) == 30
    assert ticks.count(["commit"]) == 2
    assert max(map(len, ticks)) == 1
