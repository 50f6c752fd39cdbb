"""An idle cluster does little work, and no voter sleeps past its deadline."""

from collections import Counter
from pathlib import Path

import pytest

from fencepost.cluster.raft.replica import STATUS_PERIOD_S, Replica
from fencepost.cluster.raft.voter import Voter
from tests.explore.raft_faults.world import World, cluster, heal, others
from tests.support.state_machine import appended

IDLE_S = 20


def _ticks(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the ticks of each voter from now on."""
    ticks: Counter[str] = Counter()
    step = Replica.step

    def counted(replica: Replica) -> object:
        ticks[replica.identity.name] += 1
        return step(replica)

    monkeypatch.setattr(Replica, "step", counted)
    return ticks


def _run_finely(world: World, seconds: float) -> None:
    end_s = world.now_s + seconds
    while world.now_s < end_s:
        world.step(0.001)


def test_an_idle_cluster_ticks_mostly_for_heartbeats(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader = cluster(tmp_path)
    world.run(1.0)
    ticks = _ticks(monkeypatch)
    _run_finely(world, IDLE_S)
    heartbeats = IDLE_S / world.timing.heartbeat_s
    statuses = len(ticks) * IDLE_S / STATUS_PERIOD_S
    assert all(0.9 * heartbeats < ticks[name] < heartbeats + statuses for name in (leader.name, *others(world, leader)))


def test_voters_without_deadlines_still_make_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Replica, "_deadlines", lambda _: ())
    world, leader = cluster(tmp_path)
    ops = [world.propose(leader.name) for _ in range(5)]
    assert world.run_until(lambda: world.acknowledged >= set(ops), 2.0)
    world.kill(leader.name, power=True)
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    heal(world)
    assert next(iter(world.live.values())).replica.read(appended) == ops


def test_an_isolated_voter_soon_reports_no_leader(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    alone, _ = others(world, leader)
    for name in others(world, world.live[alone]):
        world.network.disconnect(alone, name)
    assert world.live[alone].replica.leader == leader.name
    world.run(1.0)
    assert world.live[alone].replica.leader is None


def test_a_full_voter_is_not_kept_awake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its own deadline passes, and nothing may come of that."""
    world, leader = cluster(tmp_path)
    full = world.live[others(world, leader)[0]]
    for name in others(world, full):
        world.network.disconnect(full.name, name)
    world.free[full.name] = 0
    world.run(1.0)
    ticks = _ticks(monkeypatch)
    _run_finely(world, IDLE_S)
    assert 0 < ticks[full.name] < 10 * IDLE_S


def test_extra_ticks_detect_a_missing_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without this the simulator would take a voter that oversleeps for a slow one."""
    deadlines = Voter.deadlines
    monkeypatch.setattr(Voter, "deadlines", lambda voter: deadlines(voter)[1:])
    world = World(tmp_path, 7, 3, extra_ticks=True)
    for name in world.names:
        world.start(name)
    world.connect_all()
    world.run(3.0)
    assert any("would have overslept" in violation for violation in world.violations)
