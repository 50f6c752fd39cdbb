"""Scenarios of lost disks and their replacement."""

from pathlib import Path

import pytest

from fencepost.cluster.entry import TABLES_INDEX
from fencepost.cluster.errors import Applied, OutcomeUnknown
from fencepost.cluster.raft.proposals import Outcome
from fencepost.cluster.snapshot.compaction import Bounds
from tests.explore.raft_faults.replacement_steps import (
    cluster,
    join,
    led,
    refusal,
    replaced,
    sound_at_end,
    sound_at_end_but,
    suffrage,
    work,
)
from tests.explore.raft_faults.world import World
from tests.support.state_machine import appended

TIGHT = Bounds(every_entries=200, keep_entries=50, piece_bytes=512, window_pieces=4)


# ---- before it is accepted


def test_an_empty_disk_receives_the_genesis_tables_of_a_restored_cluster(tmp_path: Path) -> None:
    world = World(tmp_path, 7, 3, restored=True)
    join(world, *world.names)
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    lost = next(name for name in world.names if name != led(world).name)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    assert world.run_until(lambda: world.live[lost].log.first_index >= TABLES_INDEX, 5.0), "it was sent no tables"
    replaced(world, lost)
    sound_at_end(world)


def test_an_unaccepted_empty_disk_is_sent_the_log_but_counts_in_no_majority(tmp_path: Path) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    before = work(world)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    assert world.run_until(lambda: world.live[lost].replica.read(appended) == before, 2.0)
    assert suffrage(leader, lost) == "not_accepted"
    assert f"fencepost voter replace {lost} --disk {world.live[lost].disk_id}" in str(
        world.live[lost].replica.not_ready_reason
    )
    world.kill(other)
    op = world.propose(leader.name)
    world.run(5.0)
    assert op not in world.acknowledged, "it was committed by the leader and a disk that nobody has accepted"
    assert world.leader() is None, "it leads without a majority, or an empty disk has voted"
    assert world.live[lost].log.voted_for is None
    sound_at_end_but(world, lost)


def test_an_entry_held_only_by_the_lost_disk_and_a_dead_leader_is_never_outvoted(tmp_path: Path) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    world.network.disconnect(leader.name, other)
    world.network.disconnect(lost, other)
    kept = work(world)
    world.kill(leader.name, power=True)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.run(10.0)
    assert world.leader() is None, "a voter without the entry and an empty disk have elected a leader"
    world.start(leader.name)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    assert led(world).replica.read(appended) == kept
    replaced(world, lost)
    sound_at_end(world)


def test_an_empty_disk_takes_no_part_in_a_first_election(tmp_path: Path) -> None:
    world = World(tmp_path, 7, 3)
    world.swap_in_empty_disk("node3")
    join(world, *world.names)
    world.run(5.0)
    assert world.leader() is None
    assert all(process.log.term == 0 for process in world.live.values())


# ---- being accepted


def test_an_accepted_disk_becomes_a_full_voter(tmp_path: Path) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    work(world)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    outcome = replaced(world, lost)
    assert outcome.result == [lost, world.live[lost].disk_id]
    assert world.run_until(lambda: suffrage(leader, lost) == "voter", 2.0)
    assert world.live[lost].replica.not_ready_reason is None
    world.kill(other)
    work(world)
    world.kill(leader.name)
    world.start(other)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None, 5.0), "it has no vote"
    work(world)
    sound_at_end(world)


@pytest.mark.parametrize("site", [False, True])
def test_the_next_disk_may_be_lost_as_soon_as_the_new_one_counts(tmp_path: Path, *, site: bool) -> None:
    """Two of three are there with all that was acknowledged; if one of them had no vote, no voter would ever lead again."""
    world, leader, (lost, other) = cluster(tmp_path)
    kept = work(world)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.replace(leader.name, lost)
    assert world.run_until(lambda: lost in leader.replica._voter.followers.voting_peers, 3.0)
    for name in (lost, other) if site else ():
        world.kill(name, power=True)
    world.swap_in_empty_disk(leader.name)
    join(world, *(name for name in world.names if name not in world.live))
    assert world.run_until(lambda: world.leader() is not None, 10.0)
    replaced(world, leader.name)
    sound_at_end(world)
    assert led(world).replica.read(appended)[: len(kept)] == kept


def test_a_replacement_is_rejected_without_a_majority_of_other_voters(tmp_path: Path) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.kill(other)
    world.step()
    assert "needs 2 of 3" in refusal(world.replace(leader.name, lost))
    sound_at_end_but(world, lost)


def test_a_replacement_waits_for_its_majority_and_the_new_disk_does_not_count(
    tmp_path: Path,
) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.network.silence(leader.name, other)
    answers = world.replace(leader.name, lost)
    world.run(0.5)
    assert leader.log.config_entries
    assert leader.log.config_entries[0].index > leader.log.commit_index
    world.run(5.0)
    assert world.leader() in {None, world.live[other]}, "it leads by the word of the disk that it asks about"
    assert [type(outcome) for outcome in answers] == [OutcomeUnknown]
    for name in world.names:
        world.network.disconnect(other, name)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 10.0)
    if led(world).checkpoint.configuration.disk_ids()[lost] != world.live[lost].disk_id:
        replaced(world, lost)
    sound_at_end(world)


def test_only_one_replacement_at_a_time(tmp_path: Path) -> None:
    world, leader, (one, two, *_) = cluster(tmp_path, voters=5)
    for name in (one, two):
        world.swap_in_empty_disk(name)
    join(world, one, two)
    first, second = world.replace(leader.name, one), world.replace(leader.name, two)
    assert "is queued" in refusal(second)
    world.tick(leader)
    assert "in progress" in refusal(world.replace(leader.name, two))
    assert world.run_until(lambda: first != [], 3.0)
    assert world.run_until(lambda: suffrage(leader, one) == "voter", 3.0)
    world.run(0.1)
    replaced(world, two)
    sound_at_end(world)


def test_all_voters_can_be_replaced_one_after_the_other(tmp_path: Path) -> None:
    world, leader, lagging = cluster(tmp_path)
    for name in (*lagging, leader.name):
        work(world)
        if led(world).name == name:
            world.live[name].replica.transfer_leadership()
            assert world.run_until(lambda name=name: world.leader() not in {None, world.live.get(name)}, 5.0)
        world.swap_in_empty_disk(name)
        join(world, name)
        replaced(world, name)
        assert world.run_until(lambda name=name: suffrage(led(world), name) == "voter", 3.0)
    disks = led(world).checkpoint.configuration.disk_ids()
    assert disks == {name: process.disk_id for name, process in world.live.items()}
    assert not any(process.replica.identity.is_original_disk for process in world.live.values())
    for name in world.names:
        world.kill(name, power=True)
    sound_at_end(world)


def test_a_new_disk_that_dies_before_it_has_caught_up_is_replaced_again(tmp_path: Path) -> None:
    world, _, (lost, _) = cluster(tmp_path)
    work(world)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.network.silence(lost, led(world).name)  # it never gets to acknowledge the entry that names it
    replaced(world, lost)
    first = world.live[lost].disk_id
    world.swap_in_empty_disk(lost)
    join(world, lost)
    replaced(world, lost)
    assert led(world).checkpoint.configuration.is_retired(lost, first)
    sound_at_end(world)


# ---- the old disk


@pytest.mark.parametrize("voters", [3, 5])
def test_a_replaced_disk_that_returns_is_rejected_with_a_reason(tmp_path: Path, voters: int) -> None:
    world, _, (lost, *_) = cluster(tmp_path, voters)
    work(world)
    old = world.swap_in_empty_disk(lost)
    join(world, lost)
    replaced(world, lost)
    assert world.run_until(world.converged, 3.0)
    new = world.disks[lost]
    world.kill(lost)
    world.disks[lost] = old
    join(world, lost)
    world.run(1.5)
    for name in world.names:
        if name != lost:
            assert "was replaced by disk" in world.network.close_reasons[name, lost]
            assert lost not in world.live[name].replica._peers.links
    world.kill(lost)
    world.disks[lost] = new
    sound_at_end(world)


def test_a_replaced_disk_cannot_form_a_majority_with_a_lagging_voter(
    tmp_path: Path,
) -> None:
    """Of five voters, one missed the replacement; with the old disk and one more it must not make three."""
    world, leader, (lost, lagging, third, fourth) = cluster(tmp_path, voters=5)
    old = world.swap_in_empty_disk(lost)
    for name in world.names:
        world.network.disconnect(lagging, name)
    world.start(lost)
    for name in world.names:
        if name != lagging:
            world.connect(lost, name)
    world.run(0.3)
    replaced(world, lost)
    new = world.disks[lost]
    world.kill(lost)
    world.disks[lost] = old
    world.start(lost)
    for name in (leader.name, fourth):
        world.kill(name)
    world.connect_all()
    world.run(10.0)
    assert world.leader() is None, "the old disk was counted"
    assert lost in world.live[lagging].replica._peers.links, "the lagging voter refuses it: this shows nothing"
    world.kill(lost)
    world.disks[lost] = new
    assert third in world.live
    sound_at_end(world)


def test_the_old_disks_acks_stop_counting_once_its_replacement_is_appended(tmp_path: Path) -> None:
    world, leader, (old, silent, third, fourth) = cluster(tmp_path, voters=5)
    new = "e" * 32
    seen = dict(leader.replica._peers.links)
    leader_view = leader.replica.leader_view
    leader.replica.leader_view = lambda *, queued: leader_view(queued=queued).__class__(
        **{**_fields(leader_view(queued=queued)), "linked": {**{n: k.disk_id for n, k in seen.items()}, old: new}}
    )
    for name in (silent, third):
        world.network.silence(leader.name, name)
    answers: list[Outcome] = []
    leader.replica.replace(old, new, answers.append)
    op = world.propose(leader.name)
    world.run(0.6)
    assert world.live[old].log.last_index == leader.log.last_index == world.live[fourth].log.last_index
    assert answers == []
    assert op not in world.acknowledged, "the leader, one voter and the old disk made a majority"


def _fields(leader_view: object) -> dict[str, object]:
    return {name: getattr(leader_view, name) for name in leader_view.__slots__}


# ---- lag


def test_a_new_disk_is_sent_a_snapshot_under_load_and_then_counts(tmp_path: Path) -> None:
    world, leader, (lost, other) = cluster(tmp_path, bounds=TIGHT)
    world.swap_in_empty_disk(lost)
    while leader.log.first_index == 1:
        work(world, 100)
        world.run(0.3)
    join(world, lost)
    answers = world.replace(leader.name, lost)
    while world.installed == 0 or not answers:
        work(world, 10)
    assert isinstance(answers[0], Applied)
    assert world.run_until(lambda: suffrage(leader, lost) == "voter", 5.0)
    world.kill(other)
    work(world)
    assert world.live[lost].checkpoint.configuration.disk_ids()[lost] == world.live[lost].disk_id
    sound_at_end(world)


def test_a_voter_that_missed_a_replacement_follows_the_new_disk_as_its_leader(tmp_path: Path) -> None:
    world, leader, (lost, lagging) = cluster(tmp_path)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    for name in (leader.name, lost):
        world.network.disconnect(lagging, name)
    world.kill(lagging)
    world.start(lagging)
    world.connect(lagging, leader.name)
    replaced(world, lost)
    world.network.disconnect(lagging, leader.name)
    assert world.run_until(lambda: world.live[lost].replica._rights.may_vote, 2.0)
    world.live[leader.name].replica.transfer_leadership()
    assert world.run_until(lambda: world.leader() is world.live[lost], 5.0)
    world.kill(lagging)
    world.start(lagging)
    world.connect(lagging, lost)
    work(world)
    assert world.run_until(lambda: world.live[lagging].log.last_index == world.live[lost].log.last_index, 3.0)
    sound_at_end(world)


def test_after_a_replacement_the_cluster_version_waits_for_the_new_disks_program(tmp_path: Path) -> None:
    world, leader, (lost, _) = cluster(tmp_path)
    world.swap_in_empty_disk(lost)
    for name in world.names:
        world.versions[name] = 2
        if name in world.live:
            world.kill(name)
        world.start(name)
    world.connect_all()
    world.run(4.0)
    assert {process.checkpoint.cluster_version for process in world.live.values()} == {1}
    assert leader.name in world.live
    replaced(world, lost)
    world.run(3.0)
    assert {process.checkpoint.cluster_version for process in world.live.values()} == {2}
    sound_at_end(world)
