"""A follower bounds the busy window by itself. `tests/explore/raft_faults/test_busy_window.py` has whole clusters."""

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


def test_neither_end_of_a_link_gives_up_sooner_than_elections_assume():
    assert LinkTiming().heartbeat_s >= LINK_IDLE_S
    assert SocketRoute.__dataclass_fields__["heartbeat_s"].default >= LINK_IDLE_S
