"""A voter returns free pages to the file system, and needs no room for a second copy of its tables."""

import zlib

import pytest

from fencepost.cluster.messages import Frame, Piece
from fencepost.cluster.raft import maintenance
from fencepost.cluster.raft.outdated_voters import OutdatedVoters
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.disk_space import LOW_BYTES, RESERVE_BYTES
from tests.explore.raft_faults.world import World

BOUNDS = Bounds(every_entries=2, spare_bytes=32 << 10)


def start(tmp_path, version=1, others=1):
    world = World(tmp_path, 1, 3, BOUNDS)
    world.versions.update(node1=version, node2=others, node3=others)
    for name in world.names:
        world.start(name)
    world.connect_all()
    assert world.run_until(world.converged, 20.0)
    return world


def commit(world, *kinds):
    for kind in kinds:
        world.propose(world.leader().name, kind=kind)
    assert world.run_until(lambda: world.acknowledged == set(world.answers) and world.converged(), 20.0)
    world.run(0.5)


@pytest.mark.parametrize(("lowest_version", "shrinks"), [(2, False), (1, True)])
def test_the_file_shrinks_from_the_lowest_cluster_version_on(tmp_path, monkeypatch, lowest_version, shrinks):
    """Below it, an old release may come back. A hold can keep a cluster at it for weeks."""
    world = start(tmp_path, version=2)
    commit(world, "fill", "fill", "fill")
    commit(world, "empty")
    followers = [each for each in world.live.values() if each is not world.leader()]
    voter = max(followers, key=lambda each: each.checkpoint.path.stat().st_size)  # its turn has not come yet
    voter.machine.lowest_version = lowest_version
    monkeypatch.setattr(OutdatedVoters, "check_status", lambda *_: None)  # it keeps following, as after an upgrade
    world.run(7.0)
    assert voter in world.live.values()
    assert voter.checkpoint.cluster_version == 1
    assert (voter.checkpoint.path.stat().st_size < 300_000) == shrinks


@pytest.mark.parametrize("harm", ["too little free disk space", "the client stopped reading"])
def test_a_streamed_backup_is_aborted_before_it_does_harm(tmp_path, monkeypatch, harm):
    monkeypatch.setattr(maintenance, "SMALL_WAL_BYTES", 0)
    world = start(tmp_path)
    leader = world.leader()
    world.free[leader.name] = LOW_BYTES
    world.run(0.3)
    job = leader.replica.copy()
    commit(world, "fill")
    with job.result().file as file:
        assert file.read(6) == b"SQLite"
        if "disk" in harm:
            world.free[leader.name] = RESERVE_BYTES + 50_000
        else:
            monkeypatch.setattr(maintenance, "MAX_IDLE_PIN_S", 0.4)
        world.run(3.0)
        with pytest.raises(OSError, match=harm):
            file.read()


@pytest.mark.parametrize(
    ("has_entry", "total", "is_deleted"), [(False, 250_000, True), (True, 250_000, False), (False, 900_000, False)]
)
def test_a_follower_deletes_its_tables_only_if_it_cannot_lead_and_the_snapshot_then_fits(
    tmp_path, has_entry, total, is_deleted
):
    world = start(tmp_path)
    commit(world, "fill", "fill")
    leader = world.leader()
    follower = next(each for each in world.live.values() if each is not leader)
    world.propose(leader.name)
    assert world.run_until(lambda: follower.log.last_index > follower.checkpoint.applied_index, 1.0)
    world.free[follower.name] = RESERVE_BYTES + 100_000
    follower.replica.tick()
    term = leader.replica.leadership.term
    piece = Piece(follower.log.last_index + (not has_entry), term, bytes(32), total, 0, zlib.crc32(b"x"), b"x")
    follower.replica._maintenance.handle_frame(leader.name, Frame("", term, 0, 0, piece))
    for _ in range(3):
        follower.executor.run_all()
        follower.replica.tick()
    assert follower.checkpoint.is_placeholder == is_deleted
    assert ("deleted to make room" in str(follower.replica.status().trouble)) == is_deleted
