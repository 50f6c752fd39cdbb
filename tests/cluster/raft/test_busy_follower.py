"""A follower bounds the busy window by itself. `tests/explore/raft_faults/test_busy_window.py` has whole clusters."""

import pytest

from fencepost.cluster.http.listener import SocketRoute
from fencepost.cluster.messages import Alive, Append, PreVote
from fencepost.cluster.raft.elections import LINK_IDLE_S
from fencepost.cluster.transport.websocket import LinkTiming
from tests.support.raft import ReplicaHarness


def follower_of_busy_leader(folder, busy_ms):
    """Return a follower of node2 in term 2, and its link to node3."""
    harness = ReplicaHarness(folder)
    harness.link("node2")
    link = harness.link("node3")
    harness.receive("node2", 2, Append(1, 1, 0, (), busy_ms))
    return harness, link


def test_a_follower_waits_at_most_five_seconds_whatever_is_announced(tmp_path):
    harness, link = follower_of_busy_leader(tmp_path, 3_600_000)
    harness.wait(5.0)
    assert not link.sent(PreVote)
    harness.wait(1.0)
    assert link.sent(PreVote)


def test_a_deposed_leader_opens_no_window(tmp_path):
    harness, link = follower_of_busy_leader(tmp_path, 0)
    harness.receive("node3", 1, Append(1, 1, 0, (), 5_000))
    harness.wait(1.0)
    assert link.sent(PreVote)


def test_a_later_term_closes_the_window(tmp_path):
    harness, link = follower_of_busy_leader(tmp_path, 5_000)
    harness.receive("node3", 3, Alive())
    harness.wait(1.0)
    assert link.sent(PreVote)


@pytest.mark.parametrize(
    ("stalled_s", "lost_after_s", "is_waiting"), [(3.5, 0, True), (3.5, 0.4, True), (3.5, 2.2, False), (1.0, 0, False)]
)
def test_a_link_that_timed_out_during_the_followers_own_work_leaves_the_window_open(
    tmp_path, stalled_s, lost_after_s, is_waiting
):
    harness = ReplicaHarness(tmp_path)
    to_leader, to_other = harness.link("node2"), harness.link("node3")
    heartbeat = Append(1, 1, 0, (), 5_000)
    harness.receive("node2", 2, heartbeat)
    harness.clock.mono += stalled_s
    harness.receive("node2", 2, heartbeat, tick=False)  # it has waited in the socket
    for _ in range(round(lost_after_s / 0.2)):
        harness.wait(0.2)
        harness.receive("node2", 2, heartbeat)
    harness.replica.disconnected(to_leader)
    harness.replica.tick()
    harness.wait(1.5)
    assert bool(to_other.sent(PreVote)) is not is_waiting


def test_neither_end_of_a_link_gives_up_sooner_than_elections_assume():
    assert LinkTiming().heartbeat_s >= LINK_IDLE_S
    assert SocketRoute.__dataclass_fields__["heartbeat_s"].default >= LINK_IDLE_S
