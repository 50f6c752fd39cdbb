"""An idle cluster does little work, and no voter sleeps past its deadline.

A tick is one call of `Replica.step`. A voter ticks when a message arrives or one of its deadlines passes, and otherwise
at a slow fallback rate. All times are simulated.
"""

from collections import Counter
from pathlib import Path

import pytest

from fencepost.cluster.raft.replica import STATUS_PERIOD_S, Replica
from fencepost.cluster.raft.voter import Voter
from tests.explore.raft_faults.world import World, cluster, heal, others
from tests.support.state_machine import appended

IDLE_S = 20
SETTLE_S = 1.0
"""Long enough for the voters to react to an election or a fault."""
SMALL_STEP_S = 0.001
MAX_FALLBACK_TICKS_PER_S = 10


def _count_ticks(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the ticks of each voter from now on."""
    ticks: Counter[str] = Counter()
    step = Replica.step

    def counted(replica: Replica) -> object:
        ticks[replica.identity.name] += 1
        return step(replica)

    monkeypatch.setattr(Replica, "step", counted)
    return ticks


def _run_in_small_steps(world: World, seconds: float) -> None:
    """Advance time in steps so small that a voter in a busy loop would tick far more often than an idle one."""
    end_s = world.now_s + seconds
    while world.now_s < end_s:
        world.step(SMALL_STEP_S)


def _isolate(world: World, name: str) -> None:
    for peer in others(world, world.live[name]):
        world.network.disconnect(name, peer)


def test_an_idle_cluster_ticks_mostly_for_heartbeats(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = cluster(tmp_path)
    world.run(SETTLE_S)
    ticks = _count_ticks(monkeypatch)
    _run_in_small_steps(world, IDLE_S)
    heartbeats = IDLE_S / world.timing.heartbeat_s
    status_messages = len(ticks) * IDLE_S / STATUS_PERIOD_S  # each voter sends its status periodically
    for name in world.names:
        assert 0.9 * heartbeats < ticks[name] < heartbeats + status_messages


def test_voters_without_deadlines_still_make_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The fallback tick is enough to commit and to elect, so a forgotten deadline only causes a delay."""
    monkeypatch.setattr(Replica, "_deadlines", lambda _: ())
    world, leader = cluster(tmp_path)
    ops = [world.propose(leader.name) for _ in range(5)]
    assert world.run_until(lambda: world.acknowledged >= set(ops), 2.0)
    world.kill(leader.name, power=True)
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    heal(world)
    any_voter = next(iter(world.live.values()))  # `heal` has checked that they agree
    assert any_voter.replica.read(appended) == ops


def test_an_isolated_voter_soon_reports_no_leader(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    isolated, _ = others(world, leader)
    _isolate(world, isolated)
    assert world.live[isolated].replica.leader == leader.name
    world.run(SETTLE_S)
    assert world.live[isolated].replica.leader is None


def test_a_full_voter_is_not_kept_awake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A voter with a full disk cannot campaign, so its expired election deadline must not wake it again and again."""
    world, leader = cluster(tmp_path)
    follower, _ = others(world, leader)
    _isolate(world, follower)  # without heartbeats, its election deadline expires
    world.free[follower] = 0  # bytes of disk space
    world.run(SETTLE_S)
    ticks = _count_ticks(monkeypatch)
    _run_in_small_steps(world, IDLE_S)
    assert 0 < ticks[follower] < MAX_FALLBACK_TICKS_PER_S * IDLE_S


def test_extra_ticks_detect_a_missing_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The simulator's own check works: it ticks a sleeping voter, and reports a violation if that tick finds work.

    Without it, a voter that sleeps past a deadline would only look slow.
    """
    deadlines = Voter.deadlines
    # Drop the first deadline: a leader's next heartbeat, or a follower's election timeout.
    monkeypatch.setattr(Voter, "deadlines", lambda voter: deadlines(voter)[1:])
    world = World(tmp_path, 7, 3, extra_ticks=True)
    for name in world.names:
        world.start(name)
    world.connect_all()
    world.run(3.0)
    assert any("would have overslept" in violation for violation in world.violations)
