"""A leader whose own disk stalls. The world's checker verifies every send, apply and save against the synced state."""

from dataclasses import replace

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.cluster.messages import Frame, TimeoutNow
from fencepost.cluster.raft import maintenance
from tests.explore.raft_faults.world import cluster, heal, others


def stall(world, process, seconds):
    process.disk_stalled_until_s = world.now_s + seconds


def commit(world, process, within_s=0.25):
    op = world.propose(process.name)
    assert world.run_until(lambda: op in world.acknowledged, within_s), world.violations or world.answers[op]


def keep_committing(world, process, seconds, within_s=0.25):
    end_s = world.now_s + seconds
    while world.now_s < end_s:
        commit(world, process, within_s)


def test_a_short_stall_delays_no_commit_and_costs_no_election(tmp_path):
    world, leader = cluster(tmp_path)
    before = leader.replica.leadership
    stall(world, leader, 1.0)
    keep_committing(world, leader, 1.5)
    heal(world)
    assert (leader.replica.leadership, leader.log.synced_index) == (before, leader.log.last_index)


@pytest.mark.parametrize("voters", [3, 5])
def test_what_a_stalled_leader_acknowledged_survives_a_power_loss_of_all_voters(tmp_path, voters):
    world, leader = cluster(tmp_path, voters)
    stall(world, leader, 9.0)
    keep_committing(world, leader, 0.5)
    assert leader.checkpoint.applied_index > leader.log.synced_index
    for name in world.names:
        world.kill(name, power=True)
    heal(world)


def test_a_stalled_leader_does_not_count_itself(tmp_path):
    world, leader = cluster(tmp_path)
    before = leader.replica.leadership
    world.kill(others(world, leader)[0])
    stall(world, leader, 4.0)
    op = world.propose(leader.name)
    world.run(3.9)
    assert (world.answers[op], leader.replica.leadership) == ([], before)
    assert world.run_until(lambda: leader.log.detached is None, 0.2)
    assert op in world.acknowledged
    commit(world, leader)
    heal(world)


def test_a_flush_covers_only_what_was_written_before_it(tmp_path):
    world, leader = cluster(tmp_path)
    first = leader.log.last_index + 1
    leader.flush_s = 0.5
    keep_committing(world, leader, 0.3)
    assert world.run_until(lambda: leader.log.synced_index >= first, 0.5)
    assert leader.log._mark.newest.last_index == leader.log.synced_index == first < leader.log.last_index
    heal(world)


def test_a_stalled_follower_acknowledges_nothing(tmp_path):
    world, leader = cluster(tmp_path)
    for name in others(world, leader):
        stall(world, world.live[name], 0.5)
    op = world.propose(leader.name)
    world.run(0.4)
    assert (world.answers[op], world.violations) == ([], [])
    heal(world)


def test_a_long_stall_transfers_leadership(tmp_path):
    world, leader = cluster(tmp_path)
    term = leader.replica.leadership.term
    stall(world, leader, 6.0)
    keep_committing(world, leader, 1.8)
    assert world.run_until(lambda: world.leader() not in {leader, None}, 0.5)
    commit(world, world.leader())
    assert world.leader().replica.leadership.term == term + 1
    heal(world)


def test_an_overdue_transfer_begins_as_soon_as_the_followers_commit(tmp_path):
    world, leader = cluster(tmp_path)
    absent = others(world, leader)[0]
    world.network.disconnect(leader.name, absent)
    stall(world, leader, 9.0)
    op = world.propose(leader.name)
    world.run(2.5)
    world.connect_all()
    assert world.run_until(lambda: op in world.acknowledged, 0.5)
    assert leader.replica.due_mono_s < leader.clock.mono_s() + 0.002
    heal(world)


def test_a_transfer_that_no_follower_takes_up_ends_in_a_resignation(tmp_path, monkeypatch):
    world, leader = cluster(tmp_path)
    for name in others(world, leader):
        replica = world.live[name].replica

        def handle(link, frame: Frame, mono_s, handle=replica._handle_frame):
            if not isinstance(frame.message, TimeoutNow):
                handle(link, frame, mono_s)

        monkeypatch.setattr(replica, "_handle_frame", handle)
    stall(world, leader, 9.0)
    commit(world, leader)
    assert world.run_until(lambda: world.leader() not in {leader, None}, 6.0)
    heal(world)


def test_a_deposed_leader_replaces_what_it_was_syncing(tmp_path):
    world, leader = cluster(tmp_path)
    for name in others(world, leader):
        world.network.disconnect(leader.name, name)
    stall(world, leader, 3.0)
    op = world.propose(leader.name)
    assert world.run_until(lambda: world.leader() not in {leader, None}, 1.4)
    commit(world, world.leader())
    world.connect_all()
    world.run(0.5)
    assert [type(each) for each in world.answers[op]] == [OutcomeUnknown], "before the disk recovers"
    heal(world)


def test_a_detached_flush_that_fails_stops_the_voter(tmp_path):
    world, leader = cluster(tmp_path)
    stall(world, leader, 0.5)
    commit(world, leader)

    def fail():
        raise OSError(5, "Input/output error")

    leader.log._wal_flush._point = fail
    world.run(0.6)
    assert [each.split(": ")[0] for each in world.violations] == [f"{leader.name} stopped"]
    assert "flushing raft.db" in world.violations[0]


def test_a_leader_with_a_slow_disk_keeps_leading_and_saving(tmp_path):
    world, leader = cluster(tmp_path)
    before, leader.flush_s = leader.replica.leadership, 0.2
    keep_committing(world, leader, 3.5, within_s=0.7)
    assert leader.replica.leadership == before
    assert world.order.disks[leader.name].applied > 10
    heal(world)


@pytest.mark.parametrize("cause", ["save", "checkpoint", "shrink", "comparison", "close", "full"])
def test_nothing_is_saved_ahead_of_the_log(tmp_path, monkeypatch, cause):
    world, leader = cluster(tmp_path)
    upkeep = leader.replica._maintenance
    stall(world, leader, 1.0)
    keep_committing(world, leader, 0.3)
    if cause in {"save", "full"}:
        monkeypatch.setattr(maintenance, "MAX_UNSAVED_BYTES", 1)
    if cause == "checkpoint":
        upkeep._wals._backfill = leader.executor.submit(lambda: 0)
        leader.work()
    elif cause == "shrink":
        upkeep._bounds, upkeep._voters, upkeep._rank = replace(upkeep._bounds, spare_bytes=-1), 1, 0
        monkeypatch.setattr(maintenance, "has_excess_free_pages", lambda *_: True)
    elif cause == "comparison":
        leader.replica._proposals.enqueue_comparison()
    elif cause == "close":
        world.live.pop(leader.name).replica.close()
        assert world.violations == []
        return
    elif cause == "full":
        world.free[leader.name] = 0
        world.run(1.0)
        assert leader.log.synced_index < leader.checkpoint.applied_index
        world.free_disk_space(leader.name)
    world.run(1.0)
    heal(world)
