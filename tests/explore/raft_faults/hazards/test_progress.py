"""Hazards 16, 17 and 18: a lagging voter catches up with bounded work."""

from collections.abc import Callable

import pytest

from tests.explore.raft_faults.hazards.rig import APPLIED, SMALL, ScriptedCluster

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


# ---- 16, R: who lacks much is asked again and again


def comes_back_with_another_tail(rig: ScriptedCluster, seconds: float) -> bool:
    """A voter with 40 entries of its own meets a leader that has 60 others; does it catch up within this time?"""
    rig.begin()
    rig.cut_off(ONE)
    for _ in range(40):
        rig.propose(ONE)
    rig.beat(ONE)
    rig.elect(TWO, [THREE])
    for _ in range(60):
        rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    rig.elect(THREE, [TWO])
    rig.replicate(THREE, [TWO])
    rig.join(ONE, TWO)
    rig.join(ONE, THREE)
    end_s = rig.now_s + seconds
    while rig.now_s < end_s and len(rig.state(ONE)) < 60:
        rig.run_for(0.1)
    return len(rig.state(ONE)) == 60


def test_hazard_16_r_ours_finds_the_log_divergence_and_sends_the_rest_once(make_cluster: NewOurs) -> None:
    rig = make_cluster(batch_bytes=200)
    assert comes_back_with_another_tail(rig, 1.0)
    assert rig.network.sent_bytes < 30_000
    rig.heal()
    assert rig.violations == set()


# ---- 17, M: a command larger than a batch


@pytest.mark.parametrize("size", [65_536, 131_000 - 12, 131_072, 4_000_000])
def test_hazard_17_m_ours_sends_a_large_command_whole(make_cluster: NewOurs, size: int) -> None:
    rig = make_cluster(batch_bytes=65_536)
    rig.begin()
    op = rig.propose(ONE, size)
    rig.run_for(0.2)
    assert rig.answers(op) == [APPLIED]
    assert rig.state(THREE) == [op]


# ---- 18, F: a follower needs a snapshot, and there is none yet


def lags_behind_the_log(rig: ScriptedCluster) -> None:
    rig.begin()
    rig.cut_off(THREE)
    for _ in range(10):
        rig.propose(ONE)
    rig.replicate(ONE, [TWO])
    rig.compact(ONE)


def test_hazard_18_f_ours_sends_a_lagging_follower_one_message_per_heartbeat(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    lags_behind_the_log(rig)
    rig.join(ONE, THREE)
    before = rig.network.sent
    for beats in range(1, 21):  # nobody makes a copy meanwhile
        rig.beat(ONE)
        rig.settle()
        assert rig.network.sent - before <= 4 + 4 * beats


def test_hazard_18_f_ours_bounds_bytes_in_flight_to_the_window(
    make_cluster: NewOurs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fencepost.cluster.raft.progress.MAX_WINDOW_BYTES", 1000)
    rig = make_cluster(batch_bytes=200)
    rig.begin()
    for _ in range(12):  # node 3 hears nothing for a while, and its link is alive
        for _ in range(5):
            rig.propose(ONE, 200)
        rig.beat(ONE)
        rig.deliver(ONE, TWO)
        rig.deliver(TWO, ONE)
    end = rig.network.end(ONE, THREE)
    assert end is not None
    assert sum(len(frame) for _, frame in end.in_flight) < 8_000
    rig.heal()
    assert rig.violations == set()
