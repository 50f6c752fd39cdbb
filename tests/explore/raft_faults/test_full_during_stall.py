"""Another process fills the disk, reserve included, while a voter waits for a sync. The world reports any exit."""

from unittest.mock import patch

import pytest

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.raft import maintenance
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from tests.explore.raft_faults.test_checkpoint_stalls import COPY, NEW_WALS, leader, world  # noqa: F401 - fixtures
from tests.explore.raft_faults.test_stalls import commit, keep_committing, stall
from tests.explore.raft_faults.world import cluster, heal, others


def assert_recovers(world, process):  # noqa: F811 - not the fixture
    assert (world.violations, world.live.get(process.name)) == ([], process)
    assert process.replica.not_ready_reason.startswith("disk full")
    world.free_disk_space(process.name)
    world.run(3.0)
    commit(world, world.leader())
    assert (world.violations, world.live.get(process.name), process.replica.not_ready_reason) == ([], process, None)
    heal(world)


@pytest.fixture
def held_back(tmp_path):
    """A former leader on a full disk, which has applied entries that it could not write."""
    simulated, process = cluster(tmp_path)
    stall(simulated, process, 1.0)
    keep_committing(simulated, process, 0.3)
    simulated.free[process.name] = 0
    simulated.run(3.0)
    assert simulated.violations == []
    assert process.log.synced_index < process.checkpoint.applied_index
    return simulated, process


def test_held_back_entries_are_written_once_space_is_freed(held_back):
    simulated, process = held_back
    assert not process.checkpoint.may_commit
    assert_recovers(simulated, process)


def test_held_back_entries_survive_a_power_loss_on_the_other_voters(held_back):
    simulated, process = held_back
    for name in simulated.names:
        simulated.kill(name, power=True)
    simulated.free_disk_space(process.name)
    heal(simulated)


def test_a_backup_is_refused_instead_of_waiting_for_held_back_entries(held_back):
    _, process = held_back
    assert not process.replica.log_sync.is_catching_up
    with pytest.raises(NotApplied, match="disk full"):
        process.replica.copy()


def test_held_back_entries_do_not_block_the_wal_checkpoint_that_would_free_the_disk(held_back, monkeypatch):
    simulated, process = held_back
    monkeypatch.setattr(process.replica._maintenance, "_is_full_of_own_wal", lambda: True)
    simulated.free[process.name] = RESERVE_BYTES  # enough to write, too little to resume
    simulated.run(0.5)
    assert process.replica.not_ready_reason.startswith("disk full")
    assert (process.checkpoint.may_commit, simulated.violations) == (True, [])


def test_a_deposed_leader_reports_its_full_disk_without_the_term_that_it_cannot_save(tmp_path):
    simulated, process = cluster(tmp_path)
    term = process.log.term
    stall(simulated, process, 4.0)
    keep_committing(simulated, process, 1.8)
    assert simulated.run_until(lambda: simulated.leader() not in {process, None}, 0.5)
    assert process.flushing
    simulated.free[process.name] = 0
    simulated.run(4.0)
    assert (simulated.violations, process.log.synced_term, process.log.term) == ([], term, term + 1)
    assert [each.name for each in simulated.leader().replica.status().voters if each.full] == [process.name]
    assert_recovers(simulated, process)


def test_a_follower_does_not_save_its_tables_after_the_disk_has_filled(tmp_path, monkeypatch):
    simulated, process = cluster(tmp_path)
    follower = simulated.live[others(simulated, process)[0]]
    commit(simulated, process)
    follower.replica.catch_up()
    assert simulated.run_until(lambda: follower.checkpoint.unsaved_bytes > 0, 3.0)
    follower.flush_s = 0.03
    simulated.propose(process.name)
    assert simulated.run_until(lambda: follower.flushing, 0.1)
    monkeypatch.setattr(maintenance, "MAX_UNSAVED_BYTES", 1)
    simulated.free[follower.name] = 0
    simulated.run(1.0)
    assert_recovers(simulated, follower)


@pytest.mark.parametrize("stall_s", [0.03, 1.0], ids=["awaited", "detached"])
@pytest.mark.parametrize("step", [COPY, NEW_WALS], ids=["copy", "new_wals"])
def test_a_wal_checkpoint_is_abandoned(world, leader, step, stall_s):  # noqa: F811 - the fixtures
    leader.coming_stall = step, stall_s
    assert world.run_until(lambda: leader.coming_stall is None, 0.5)
    world.free[leader.name] = 0
    world.run(2.0)
    assert_recovers(world, leader)


def test_the_next_wal_is_not_begun_if_the_freed_space_is_taken_at_once(tmp_path):
    simulated, process = cluster(tmp_path)
    log = process.log
    with patch.object(log._db, "_has_space", lambda: wal.size(log.path) > 0):
        log.finish_wal(begin_next=True)
    assert wal.size(log.path) == 0
    commit(simulated, process)
    heal(simulated)
