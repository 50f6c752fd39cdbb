"""Announced long work postpones elections for a bounded time, and changes nothing else."""

from contextlib import suppress

import pytest

from fencepost.cluster.errors import Applied, NotApplied
from fencepost.cluster.ports import LongWork
from tests.explore.raft_faults.long_work import LongCommand
from tests.explore.raft_faults.test_elections import AT_ONCE_S, BY_TIMEOUT_S, successor, undisturbed
from tests.explore.raft_faults.world import cluster, heal, others

# The figures of runner/FAILOVER.md.
WINDOW_S = 5.0
STEP_DOWN_S = 1.7


def open_window(world, leader):
    """Announce work, and return it once every follower has the announcement."""
    work, outcomes = LongWork(), []
    leader.replica.announce(work, outcomes.append)
    world.run(0.1)
    assert [type(each) for each in outcomes] == [Applied]
    return work


def hang(world, process):
    process.stalled_until_s = world.now_s + 60


def is_leading(process):
    return process.replica.leadership.role == "leader"


@pytest.mark.parametrize("voters", [1, 3, 5])
@pytest.mark.parametrize(("leader_s", "followers_s"), [(4.8, 0), (0, 4.8), (4.8, 4.8)])
def test_announced_work_causes_no_election(tmp_path, voters, leader_s, followers_s):
    world, leader = cluster(tmp_path, voters)
    term = leader.log.term
    command = LongCommand(world, leader, leader_s, followers_s)
    world.run(leader_s + followers_s + 3.0)
    assert command.op in world.acknowledged
    assert undisturbed(world, leader, term)
    heal(world)


@pytest.mark.parametrize(("voters", "older", "survives"), [(3, 1, True), (3, 2, False), (5, 2, True), (5, 3, False)])
def test_only_a_majority_of_older_voters_elects_inside_the_window(tmp_path, voters, older, survives):
    world, leader = cluster(tmp_path, voters)
    term = leader.log.term
    world.without_busy_window = set(others(world, leader)[:older])
    command = LongCommand(world, leader, 3.0, 1.0)
    world.run(6.0)
    assert undisturbed(world, leader, term) is survives
    assert (command.op in world.acknowledged) is survives
    heal(world)


def test_a_leader_that_was_replaced_inside_its_window_confirms_no_read_or_write(tmp_path):
    world, leader = cluster(tmp_path)
    world.without_busy_window = set(others(world, leader))
    open_window(world, leader)
    for name in others(world, leader):
        world.network.disconnect(leader.name, name)
    written = world.propose(successor(world, leader, 2 * BY_TIMEOUT_S).name)
    assert world.run_until(lambda: written in world.acknowledged, 1.0)
    assert is_leading(leader)
    barriers = []
    leader.replica.barrier(barriers.append)
    leader.replica.read_barrier(barriers.append)
    stale = world.propose(leader.name)
    world.run(WINDOW_S + STEP_DOWN_S)
    assert [isinstance(each, Applied) for each in barriers + world.answers[stale]] == [False, False, False]
    heal(world)


def test_a_leader_that_hangs_inside_the_window_is_replaced_after_it(tmp_path):
    world, leader = cluster(tmp_path)
    open_window(world, leader)
    world.run(2.0)  # heartbeats do not renew it
    hang(world, leader)
    world.run(WINDOW_S - 2.1)
    assert {process.replica.leader for process in world.live.values()} == {leader.name}
    successor(world, leader, BY_TIMEOUT_S)


def test_the_window_closes_when_the_work_is_done(tmp_path):
    world, leader = cluster(tmp_path)
    world.kill(others(world, leader)[0])  # a majority is enough
    command = LongCommand(world, leader, 0.5, 0.5)
    (follower,) = (process for process in world.live.values() if process is not leader)
    world.run(1.3)
    assert command.op in world.acknowledged
    follower.replica.catch_up()
    world.run(0.7)
    world.network.silence(leader.name, follower.name)
    world.run(STEP_DOWN_S)
    assert follower.replica.leader is None
    assert not is_leading(leader)


def test_a_leader_stops_waiting_for_silent_followers_when_its_work_is_done(tmp_path):
    world, leader = cluster(tmp_path)
    work = open_window(world, leader)
    for name in others(world, leader):
        hang(world, world.live[name])
    world.run(0.3)
    work.is_finished = True
    assert world.run_until(lambda: not is_leading(leader), STEP_DOWN_S + 0.2)


def test_finished_work_leaves_the_window_open_for_other_work(tmp_path):
    world, leader = cluster(tmp_path)
    term = leader.log.term
    open_window(world, leader)
    open_window(world, leader).is_finished = True
    world.run(0.5)
    hang(world, leader)
    world.run(4.0)
    assert undisturbed(world, leader, term)


def test_announcements_do_not_keep_a_leader_that_receives_nothing(tmp_path):
    world, leader = cluster(tmp_path)
    open_window(world, leader)
    for name in others(world, leader):
        world.network.silence(name, leader.name)
    end_s = world.now_s + WINDOW_S + STEP_DOWN_S
    while world.now_s < end_s:
        with suppress(NotApplied):
            leader.replica.announce(LongWork(), lambda _: None)
        world.run(0.1)
    assert not is_leading(leader)
    successor(world, leader, BY_TIMEOUT_S)


@pytest.mark.parametrize("silent_s", [0.0, 2.5])
def test_a_leader_that_is_killed_inside_the_window_is_replaced_at_once(tmp_path, silent_s):
    world, leader = cluster(tmp_path)
    open_window(world, leader)
    hang(world, leader)
    world.run(silent_s)
    world.kill(leader.name)
    successor(world, leader, AT_ONCE_S)


def test_a_leader_that_is_killed_behind_a_proxy_is_replaced_after_the_usual_timeout(tmp_path):
    world, leader = cluster(tmp_path)
    open_window(world, leader)
    world.kill(leader.name)
    world.refusals.clear()
    successor(world, leader, BY_TIMEOUT_S)


def test_links_that_time_out_during_the_work_leave_the_window_open(tmp_path):
    world, leader = cluster(tmp_path)
    term = leader.log.term
    command = LongCommand(world, leader, 4.5, 0.0)
    world.run(3.1)
    for name in others(world, leader):
        world.network.disconnect(leader.name, name)
    world.run(1.6)
    world.connect_all()
    world.run(3.0)
    assert command.op in world.acknowledged
    assert undisturbed(world, leader, term)


@pytest.mark.parametrize("how", ["resign", "full disk", "transfer"])
def test_a_leader_that_steps_down_inside_the_window_is_not_awaited(tmp_path, how):
    world, leader = cluster(tmp_path)
    open_window(world, leader)
    if how == "transfer":
        leader.replica.transfer_leadership()
    elif how == "resign":
        leader.replica.resign()
    else:
        world.free[leader.name] = 0
    successor(world, leader, AT_ONCE_S if how == "transfer" else BY_TIMEOUT_S)
