"""Reads in a simulated cluster. The world checks that each is linearizable."""

import pytest

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.raft import progress
from fencepost.cluster.raft.integrity import COMPARE_SOON_S
from tests.explore.raft_faults.recording import FileSynced, LogWritten, StateWritten
from tests.explore.raft_faults.world import cluster, heal, others

SETTLE_S = COMPARE_SOON_S + 6
"""By then, every voter has saved the entry that compares the tables."""


def commit(world, leader):
    op = world.propose(leader.name)
    assert world.run_until(lambda: op in world.acknowledged, 1.0)
    return op


def successor(world, leader):
    assert world.run_until(lambda: world.leader() not in {None, leader}, 3.0)
    return world.leader()


@pytest.mark.parametrize("voters", [1, 3, 5])
def test_reads_write_nothing_on_any_voter(tmp_path, voters):
    world, leader = cluster(tmp_path, voters)
    op = commit(world, leader)
    world.run(SETTLE_S)
    events = []
    world.history.listeners.append(events.append)
    for _ in range(20):
        read = world.reads.begin(leader)
        assert world.run_until(lambda read=read: read.result == [op], 0.1)
    world.run(3.0)
    assert [each for each in events if isinstance(each, LogWritten | StateWritten | FileSynced)] == []
    heal(world)


def test_a_read_needs_no_disk(tmp_path):
    world, leader = cluster(tmp_path)
    op = commit(world, leader)
    world.run(SETTLE_S)
    for process in world.live.values():
        process.disk_stalled_until_s = world.now_s + 1.0
    read = world.reads.begin(leader)
    assert world.run_until(lambda: read.result == [op], 0.1)
    heal(world)


def test_a_deposed_leader_confirms_no_read_with_late_acknowledgements(tmp_path):
    """Its followers acknowledge the first read's round, and then elect a successor."""
    world, leader = cluster(tmp_path)
    followers = others(world, leader)
    ends = [end for pair in world.network._up.values() for end in pair if end.peer == leader.name]
    for end in ends:
        end.silent = True  # holds the frames back
    early = world.reads.begin(leader)
    world.run(0.1)
    for name in followers:
        world.network.silence(leader.name, name)
    commit(world, successor(world, leader))
    assert leader.replica.leadership.role == "leader"

    late = world.reads.begin(leader)
    world.tick(leader)
    for end in ends:
        while not early.outcomes and end.in_flight:
            world.network._deliver(end)
            world.tick(leader)
    assert early.result == []  # it began before the write
    world.run(2.0)
    assert [type(each) for each in late.outcomes] == [NotApplied]
    for name in followers:
        world.network.disconnect(leader.name, name)
    heal(world)


def test_a_new_leader_reads_what_its_predecessor_acknowledged(tmp_path, monkeypatch):
    """The new leader has not learned of the last commit, and its follower names the round before it has caught up."""
    monkeypatch.setattr(progress, "MAX_BATCH_BYTES", 1)
    monkeypatch.setattr(progress, "MAX_WINDOW_BYTES", 1)  # one entry per round trip
    world, leader = cluster(tmp_path)
    world.network.disconnect(leader.name, others(world, leader)[0])
    ops = [commit(world, leader) for _ in range(5)]
    world.kill(leader.name)
    elected = successor(world, leader)
    assert elected.log.commit_index < leader.log.commit_index
    read = world.reads.begin(elected)
    assert world.run_until(lambda: read.result is not None, 1.0)
    assert read.result == ops
    heal(world)
