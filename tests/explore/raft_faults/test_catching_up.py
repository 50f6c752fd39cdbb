"""Every voter sees that a follower cannot catch up, and that follower is not ready."""

from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from tests.explore.raft_faults.world import World, heal, others


def test_a_voter_without_room_for_a_snapshot_is_behind_until_it_has_some(tmp_path):
    world = World(tmp_path, 7, 3, bounds=Bounds(every_entries=20, keep_entries=10, keep_bytes=10_000, stall_s=2.0))
    for name in world.names:
        world.start(name)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    leader = world.leader()
    away = others(world, leader)[0]
    world.kill(away)
    for _ in range(60):
        world.propose(leader.name)
        world.run(0.1)
    world.free[away] = RESERVE_BYTES + 1
    world.cramped.add(away)  # it may delete its outdated tables, which frees nothing here
    world.start(away)
    world.connect_all()
    world.run(5.0)
    for process in world.live.values():
        assert [each.name for each in process.replica.status().voters if each.behind] == [away]
    assert "to make room for a snapshot" in world.live[away].replica.status().trouble
    assert {each.name: each.disk_bytes[0] for each in leader.replica.status().voters}[away] == RESERVE_BYTES + 1
    world.free_disk_space(away)
    heal(world)
    world.run(2.5)
    assert not any(each.behind for process in world.live.values() for each in process.replica.status().voters)
    assert world.live[away].replica.status().trouble is None
