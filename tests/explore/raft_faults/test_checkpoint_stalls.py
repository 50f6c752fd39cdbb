"""A leader's WAL checkpoints: no sync on its loop, and stalls and crashes at each of their steps."""

import sqlite3
from contextlib import closing

import pytest

from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.sqlite import open_reader
from tests.explore.raft_faults.test_stalls import commit, keep_committing
from tests.explore.raft_faults.world import cluster, heal

BOUNDS = Bounds(every_entries=5, keep_entries=5)
COPY, NEW_WALS = 1, 2
STEPS = pytest.mark.parametrize("step", [COPY, NEW_WALS], ids=["copy", "new_wals"])


@pytest.fixture
def world(tmp_path):
    return cluster(tmp_path, bounds=BOUNDS)[0]


@pytest.fixture
def leader(world):
    """The leader, with new entries and a finished background copy, so that its next tick finishes the checkpoint."""
    leader = world.leader()
    keep_committing(world, leader, 1.0)
    wals = leader.replica._maintenance._wals
    while wals.is_running or leader.checkpoint.applied_index == leader.checkpoint.durable_index:
        commit(world, leader)
    wals.start()
    leader.executor.run_all()
    leader.replica.urgent = True
    return leader


def may_spill(process):
    return process.checkpoint._db.execute("PRAGMA cache_spill").fetchone()[0] < 10_000


def test_a_leader_checkpoints_without_a_sync_on_its_loop(world, leader):
    """The world reports all other syncs."""
    before, first = leader.loop_header_syncs, leader.log.first_index
    for _ in range(30):
        commit(world, leader)
        world.run(0.1)
    assert (leader.loop_header_syncs, leader.log.first_index > first + 15) == (before, True)
    heal(world)


def test_commits_after_the_background_copy_do_not_restart_a_wal(tmp_path):
    world, leader = cluster(tmp_path)
    commit(world, leader)
    leader.checkpoint.commit()
    wals, before = leader.replica._maintenance._wals, world.disks[leader.name].header_syncs
    wals.start()
    leader.executor.run_all()
    done, wals._backfill = wals._backfill, None
    commit(world, leader)
    leader.checkpoint.commit()
    assert (done.result(), world.disks[leader.name].header_syncs) == (0, before)


@STEPS
def test_a_stall_in_a_checkpoint_delays_no_commit_and_costs_no_election(world, leader, step):
    before, first = leader.replica.leadership, leader.log.first_index
    leader.coming_stall = step, 1.0
    keep_committing(world, leader, 0.7)
    assert leader.log.detached is not None
    assert not leader.replica._maintenance._wals.is_running, "a second checkpoint has begun beside the stalled one"
    assert may_spill(leader) == (step == COPY)
    keep_committing(world, leader, 1.3)
    assert (leader.replica.leadership, leader.log.first_index > first + 10) == (before, True)
    assert may_spill(leader)
    heal(world)


@STEPS
def test_a_power_loss_during_such_a_stall_loses_nothing(world, leader, step, monkeypatch):
    monkeypatch.setattr("fencepost.cluster.raft.maintenance.MAX_UNSAVED_BYTES", 1)
    leader.coming_stall = step, 9.0
    keep_committing(world, leader, 0.5)
    for name in world.names:
        world.kill(name, power=True)
    heal(world)


@STEPS
def test_a_long_stall_in_a_checkpoint_transfers_leadership(world, leader, step):
    leader.coming_stall = step, 6.0
    keep_committing(world, leader, 1.8)
    assert world.run_until(lambda: world.leader() not in {leader, None}, 0.5)
    heal(world)


@pytest.mark.parametrize("stall_s", [0.0, 0.3])
def test_a_failed_step_stops_the_voter(world, leader, monkeypatch, stall_s):
    def fail(_):
        raise sqlite3.OperationalError("the device is gone")

    monkeypatch.setattr(wal, "sync_restarted", fail)
    leader.coming_stall = NEW_WALS, stall_s
    world.run(0.5)
    assert [each.split(": ")[0] for each in world.violations] == [f"{leader.name} stopped"]


def test_a_disk_that_is_always_slow_still_gets_its_checkpoints(world, leader):
    first, leader.flush_s = leader.log.first_index, 0.15
    keep_committing(world, leader, 9.0, within_s=0.8)
    assert leader.log.first_index > first + 10
    heal(world)


@pytest.mark.parametrize("has_everything", [False, True])
def test_a_reader_keeps_the_wal_from_restarting(world, leader, has_everything):
    path, durable = leader.checkpoint.path, leader.checkpoint.durable_index
    if has_everything:
        leader.checkpoint.commit()
    with closing(open_reader(path)) as reader:
        reader.executescript("BEGIN; SELECT * FROM appended")
        size = wal.size(path)
        world.step()
        assert (wal.size(path) > size, leader.checkpoint.durable_index > durable) == (True, has_everything)
    keep_committing(world, leader, 0.5)
    heal(world)
