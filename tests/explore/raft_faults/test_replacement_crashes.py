"""Crashes and lost leaders while a disk is being replaced."""

from pathlib import Path

import pytest

from fencepost.cluster.errors import Applied, OutcomeUnknown
from tests.explore.raft_faults.replacement_steps import (
    cluster,
    join,
    led,
    replaced,
    sound_at_end,
    work,
)
from tests.support.state_machine import appended


def test_a_replacement_that_another_leader_never_saw_is_undone_and_the_old_disk_counts_again(tmp_path: Path) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    old = world.swap_in_empty_disk(lost)
    join(world, lost)
    for name in (lost, other):
        world.network.silence(leader.name, name)
    answers = world.replace(leader.name, lost)
    world.tick(leader)
    assert not leader.replica._rights.configuration.is_retired(lost, "")
    assert leader.replica._rights.configuration.disk_ids()[lost] == world.live[lost].disk_id
    world.kill(leader.name)
    world.kill(lost)
    world.disks[lost] = old
    join(world, lost)
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    work(world)
    assert [type(outcome) for outcome in answers] in ([], [OutcomeUnknown])
    sound_at_end(world)
    assert led(world).checkpoint.configuration.disk_ids()[lost] == world.live[lost].disk_id
    assert all(not process.log.config_entries for process in world.live.values())


@pytest.mark.parametrize("place", range(1, 40, 2))
def test_a_leader_may_crash_at_any_point_of_a_replacement(tmp_path: Path, place: int) -> None:
    world, leader, (lost, _) = cluster(tmp_path)
    kept = work(world)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.run(0.2)
    answers = world.replace(leader.name, lost)
    leader.crash_countdown = place
    world.run(0.5)
    if leader.name not in world.live:
        world.start(leader.name)
    world.connect_all()
    assert world.run_until(world.converged, 20.0)
    now = led(world)
    if now.checkpoint.configuration.disk_ids()[lost] != world.live[lost].disk_id:
        assert not any(isinstance(outcome, Applied) for outcome in answers)
        replaced(world, lost)
    sound_at_end(world)
    assert led(world).replica.read(appended)[: len(kept)] == kept


@pytest.mark.parametrize("power", [False, True])
def test_all_may_die_between_the_append_of_a_replacement_and_its_commit(tmp_path: Path, *, power: bool) -> None:
    world, leader, (lost, other) = cluster(tmp_path)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.replace(leader.name, lost)
    world.tick(leader)
    world.tick(leader)
    assert leader.checkpoint.configuration.disk_ids()[lost] != world.live[lost].disk_id
    for name in list(world.live):
        world.kill(name, power=power)
    for name in (leader.name, lost):
        world.start(name)
    world.connect_all()
    world.run(5.0)
    assert world.leader() is None, "the new disk helped to commit what accepts it"
    world.start(other)
    world.connect_all()
    assert world.run_until(world.converged, 10.0)
    if led(world).checkpoint.configuration.disk_ids()[lost] != world.live[lost].disk_id:
        replaced(world, lost)
    sound_at_end(world)


def test_a_new_disks_applied_index_proves_its_acceptance_after_leader_loss(
    tmp_path: Path,
) -> None:
    """The other voter holds the entry and does not know it committed; the new disk does, and says so."""
    world, leader, (lost, other) = cluster(tmp_path)
    world.swap_in_empty_disk(lost)
    join(world, lost)
    world.live[other].stalled_until_s = 0.0
    answers = world.replace(leader.name, lost)
    while not answers:
        world.step(0.005)
        if leader.log.config_entries and leader.log.commit_index >= leader.log.config_entries[0].index:
            world.network.silence(leader.name, other)
    assert world.run_until(lambda: world.live[lost].replica._rights.may_vote, 2.0)
    entry = leader.log.config_entries[0].index
    assert world.live[other].log.last_index >= entry > world.live[other].checkpoint.applied_index
    world.kill(leader.name, power=True)
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    work(world)
    sound_at_end(world)
