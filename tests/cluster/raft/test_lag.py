"""A voter that cannot catch up is behind and not ready; one that merely trails is neither."""

import pytest

from fencepost.cluster.raft.lag import Lag
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from tests.explore.raft_faults.recording import files_watched
from tests.explore.raft_faults.world import World, heal, others


@pytest.mark.parametrize(
    ("samples", "expected"),
    [
        ([(n * 100 - 5, n * 100) for n in range(1, 30)], "." * 29),
        ([(15, 630)] * 5 + [(630, 630)], "...BB."),
        ([(n, 1_000 + n) for n in range(12)], "." * 10 + "BB"),
        ([(15, 9_000), (9_000, 9_001)], "B."),
        ([(15, 630)] * 4 + [(630, 900), (900, 901)], "...BB."),
    ],
    ids=["trailing", "stuck", "slow", "far behind on connection", "catching up"],
)
def test_samples(samples, expected):
    lag, found = Lag(), ""
    for last_index, applied_index in samples:
        lag.sample(last_index, applied_index)
        found += "B" if lag.is_behind else "."
    assert found == expected


@pytest.fixture
def _files_watched():
    with files_watched():
        yield


@pytest.mark.slow
@pytest.mark.usefixtures("_files_watched")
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
    world.start(away)
    world.connect_all()
    world.run(5.0)
    for process in world.live.values():
        assert [each.name for each in process.replica.status().voters if each.behind] == [away]
    assert "has not caught up" in world.live[away].replica.status().trouble
    assert {each.name: each.disk_bytes[0] for each in leader.replica.status().voters}[away] == RESERVE_BYTES + 1
    world.free_disk_space(away)
    heal(world)
    world.run(2.5)
    assert not any(each.behind for process in world.live.values() for each in process.replica.status().voters)
    assert world.live[away].replica.status().trouble is None
