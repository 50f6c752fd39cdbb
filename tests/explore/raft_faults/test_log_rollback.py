"""Scenarios in which raft.db loses synced data: an older copy is restored, or its WAL is truncated or corrupted."""

from pathlib import Path

import pytest

from fencepost.cluster.messages import Frame, RequestVote, encode_frame
from fencepost.cluster.storage.rollback import Floor
from tests.explore.raft_faults.corruption import copy_disk, lose_wal_tail, restore_files
from tests.explore.raft_faults.process import Process
from tests.explore.raft_faults.world import World, cluster, heal, others
from tests.support.state_machine import appended


def acknowledged(world: World, leader: Process, count: int) -> list[str]:
    ops = [world.propose(leader.name) for _ in range(count)]
    assert world.run_until(lambda: world.acknowledged >= set(ops), 3.0)
    return ops


def without_a_say(world: World, name: str) -> bool:
    return not world.live[name].log.may_vote


def start(world: World, name: str) -> Process:
    world.start(name)
    assert world.violations == []
    return world.live[name]


@pytest.mark.parametrize("wal", [True, False])
@pytest.mark.parametrize("state", [True, False])
def test_a_rolled_back_voter_cannot_vote_until_it_has_recovered(tmp_path: Path, *, wal: bool, state: bool) -> None:
    world, leader = cluster(tmp_path)
    back = others(world, leader)[0]
    ops = acknowledged(world, leader, 5)
    earlier = copy_disk(world.disks[back], "earlier")
    ops += acknowledged(world, leader, 20)
    end = world.live[back].log.last_index
    world.kill(back)
    restore_files(world.disks[back].folder, earlier, wal=wal, state=state)
    process = start(world, back)
    assert process.log.floor == Floor(leader.log.term, end)
    assert process.log.term == leader.log.term
    world.run(2.0)
    assert process.replica.leadership.role == "follower", "late as it is, it does not stand"
    assert f"it had reached entry {end}" in str(process.replica.status().trouble)
    world.connect_all()
    assert world.run_until(lambda: process.log.may_vote, 2.0)
    assert world.run_until(world.converged, 2.0)
    assert process.replica.status().trouble is None
    world.kill(leader.name)
    assert world.run_until(lambda: world.leader() is not None, 5.0), "it has a say again, and two of three are enough"
    heal(world)
    assert [process.replica.read(appended) for process in world.live.values()] == [ops] * 3


@pytest.mark.parametrize("rotten", [True, False])
@pytest.mark.parametrize("transactions", [1, 4])
def test_transactions_lost_from_the_end_of_the_wal_are_detected(
    tmp_path: Path, transactions: int, *, rotten: bool
) -> None:
    world, leader = cluster(tmp_path)
    back = others(world, leader)[0]
    ops = [op for _ in range(8) for op in acknowledged(world, leader, 1)]
    end = world.live[back].log.last_index
    world.kill(back)
    assert lose_wal_tail(world.disks[back].folder, transactions, corrupt=rotten)
    process = start(world, back)
    assert process.log.floor == Floor(leader.log.term, end)
    heal(world)
    assert process.log.may_vote
    assert process.replica.read(appended) == ops


def test_an_entry_held_only_by_a_rolled_back_voter_and_a_dead_leader_survives(tmp_path: Path) -> None:
    """No voter leads until one of the two is back with it; without the mark the other two would elect, and drop it."""
    world, leader = cluster(tmp_path)
    back, third = others(world, leader)
    earlier = copy_disk(world.disks[back], "earlier")
    world.network.disconnect(leader.name, third)
    ops = acknowledged(world, leader, 3)
    world.kill(leader.name)
    world.kill(back)
    restore_files(world.disks[back].folder, earlier, state=True)
    start(world, back)
    world.connect_all()
    world.run(10.0)
    assert world.leader() is None
    assert without_a_say(world, back)
    assert world.live[third].log.last_index < leader.log.last_index
    heal(world)
    assert [process.replica.read(appended) for process in world.live.values()] == [ops] * 3


def test_acknowledgements_do_not_count_after_their_link_closes(tmp_path: Path) -> None:
    """Its store may go back before the leader, whose own disk is slow, comes to count."""
    world, leader = cluster(tmp_path)
    back, third = others(world, leader)
    acknowledged(world, leader, 5)
    world.network.disconnect(leader.name, third)
    leader.flush_s = 0.4
    op = world.propose(leader.name)
    end = leader.log.last_index + 1
    assert world.run_until(lambda: world.order.disks[back].log.last == end, 0.3), "the batch leaves before the flush"
    world.run(0.05)
    world.kill(back)
    assert lose_wal_tail(world.disks[back].folder, 1, corrupt=False)
    assert start(world, back).log.last_index < end
    world.run(0.6)
    assert leader.log.synced_index == end, "it is on the leader's disk, and nowhere else"
    assert op not in world.acknowledged
    world.connect_all()
    assert world.run_until(lambda: op in world.acknowledged, 1.0)
    heal(world)


@pytest.mark.parametrize("state", [True, False])
def test_two_of_five_voters_may_roll_back_at_once(tmp_path: Path, *, state: bool) -> None:
    world, leader = cluster(tmp_path, voters=5)
    one, two, three, _ = others(world, leader)
    earlier = {name: copy_disk(world.disks[name], "earlier") for name in (one, two)}
    world.kill(three)
    ops = acknowledged(world, leader, 10)
    for name in (one, two, leader.name):
        world.kill(name)
    for name in (one, two):
        restore_files(world.disks[name].folder, earlier[name], state=state)
        start(world, name)
    start(world, three)
    world.connect_all()
    world.run(5.0)
    assert world.leader() is None, "only two of five have a say"
    heal(world)
    assert {tuple(process.replica.read(appended)) for process in world.live.values()} == {tuple(ops)}


def test_a_rolled_back_voter_never_votes_twice_in_a_term(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    earlier = {name: copy_disk(world.disks[name], "earlier") for name in others(world, leader)}
    world.kill(leader.name)
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    elected = world.leader()
    assert elected is not None
    third, term = elected.name, elected.log.term
    back = next(name for name in earlier if name != third)
    assert world.live[back].log.voted_for == third
    world.kill(back)
    restore_files(world.disks[back].folder, earlier[back])
    process = start(world, back)
    assert (process.log.term, process.log.voted_for) == (term, back)
    world.connect_all()
    assert world.run_until(lambda: process.log.may_vote, 5.0)
    link = process.replica._peers.links[third]
    request = Frame(link.session, term, 0, 1, RequestVote(1 << 20, term, by_leader_transfer=True))
    process.replica.received(link, encode_frame(request))
    process.replica.tick()
    assert process.log.voted_for == back


def test_a_rolled_back_leader_yields_to_a_voter_with_a_shorter_log(tmp_path: Path) -> None:
    """No other voter had its last entries: it must not wait for an index that never comes."""
    world, old = cluster(tmp_path)
    ops = acknowledged(world, old, 3)
    earlier = copy_disk(world.disks[old.name], "earlier")
    for name in others(world, old):
        world.network.disconnect(old.name, name)
    for _ in range(30):
        world.propose(old.name)
    world.run(0.1)
    end = old.log.last_index
    world.kill(old.name)
    restore_files(world.disks[old.name].folder, earlier)
    process = start(world, old.name)
    assert process.log.floor == Floor(old.log.term, end)
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    world.connect_all()
    assert world.run_until(lambda: process.log.may_vote, 5.0)
    assert process.log.last_index < end
    heal(world)
    assert process.replica.read(appended) == ops


def test_a_rollback_is_remembered_across_restarts(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    back = others(world, leader)[0]
    earlier = copy_disk(world.disks[back], "earlier")
    acknowledged(world, leader, 5)
    end = world.live[back].log.last_index
    world.kill(back)
    restore_files(world.disks[back].folder, earlier)
    for power in (False, True, True):
        start(world, back)
        world.run(0.2)
        assert world.live[back].log.floor == Floor(leader.log.term, end)
        world.kill(back, power=power)
    heal(world)


@pytest.mark.parametrize("place", range(1, 22, 2))
def test_a_rolled_back_voter_survives_a_crash_at_any_point_of_recovery(tmp_path: Path, place: int) -> None:
    world, leader = cluster(tmp_path)
    back, third = others(world, leader)
    earlier = copy_disk(world.disks[back], "earlier")
    world.network.disconnect(leader.name, third)
    ops = acknowledged(world, leader, 5)
    world.kill(back)
    restore_files(world.disks[back].folder, earlier, state=True)
    start(world, back).crash_countdown = place
    world.connect(leader.name, back)
    world.run(0.3)
    world.kill(leader.name)
    if back not in world.live:
        world.start(back)
    world.connect_all()
    world.run(3.0)
    heal(world)
    assert [process.replica.read(appended) for process in world.live.values()] == [ops] * 3


@pytest.mark.parametrize("seed", range(6))
def test_losing_the_newest_marks_in_a_power_loss_is_not_a_rollback(tmp_path: Path, seed: int) -> None:
    world, leader = cluster(tmp_path, seed=seed)
    ops = acknowledged(world, leader, 10)
    for name in world.names:
        world.kill(name, power=True)
    for name in world.names:
        assert start(world, name).log.may_vote
    heal(world)
    assert next(iter(world.live.values())).replica.read(appended) == ops


def test_recovery_waits_for_the_commit_index_when_the_mark_is_behind(tmp_path: Path) -> None:
    """The leader of the same term says what is committed: up to there it is, not only up to the mark."""
    world, leader = cluster(tmp_path)
    back, third = others(world, leader)
    earlier = copy_disk(world.disks[back], "earlier")
    acknowledged(world, leader, 1)
    stale = (world.disks[back].folder / "raft.mark").read_bytes()
    world.network.disconnect(leader.name, third)
    ops = acknowledged(world, leader, 30)
    world.kill(back)
    restore_files(world.disks[back].folder, earlier, state=True)
    (world.disks[back].folder / "raft.mark").write_bytes(stale)
    process = start(world, back)
    assert process.log.floor is not None
    assert process.log.floor.last_index < leader.log.last_index - 20
    world.connect(leader.name, back)
    assert world.run_until(lambda: process.log.may_vote, 2.0)
    assert process.log.last_index >= leader.log.commit_index > process.log.first_index
    world.kill(leader.name)
    world.run(3.0)
    heal(world)
    assert process.replica.read(appended)[-30:] == ops


def test_a_rolled_back_lone_voter_reports_it_and_rejects_commands(tmp_path: Path) -> None:
    world, lone = cluster(tmp_path, voters=1)
    earlier = copy_disk(world.disks[lone.name], "earlier")
    acknowledged(world, lone, 3)
    world.kill(lone.name)
    restore_files(world.disks[lone.name].folder, earlier, state=True)
    process = start(world, lone.name)
    world.run(5.0)
    assert world.leader() is None
    trouble = str(process.replica.status().trouble)
    assert "rolled back" in trouble
    assert "restore" in trouble, "a way that exists: nobody could replace its disk"
    assert "replace this voter's disk" not in trouble
