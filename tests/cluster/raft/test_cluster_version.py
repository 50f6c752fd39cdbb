"""The barrier with which an owner starts also raises the cluster version, if every voter supports a higher one."""

import pytest

from fencepost.cluster.messages import VoterStatus
from tests.support.raft import ReplicaHarness, acknowledge_all, become_leader


@pytest.mark.parametrize(("oldest", "silent", "expected"), [(1, False, 1), (2, False, 2), (2, True, 1)])
def test_a_barrier_completes_at_the_version_that_all_voters_support(tmp_path, oldest, silent, expected):
    """A peer that has been silent since before the last upgrade may have been downgraded."""
    harness = ReplicaHarness(tmp_path)
    harness.machine.version = 2
    for peer in ("node2", "node3"):
        harness.link(peer, f"s-{peer}")
    term = become_leader(harness)
    harness.receive("node2", term, VoterStatus(harness.log.last_index, 2))
    harness.receive("node3", term, VoterStatus(harness.log.last_index, oldest))
    if not silent:
        harness.receive("node2", term, VoterStatus(harness.log.last_index, 2))
    assert harness.replica.cluster_version == 1

    versions = []
    harness.replica.barrier(lambda _: versions.append(harness.replica.cluster_version))
    harness.replica.tick()
    acknowledge_all(harness, term)
    assert versions == [expected]


def leader_of_version_3(home, held_version):
    """Return a leader that supports version 3, and its term."""
    harness = ReplicaHarness(home, held_version=held_version)
    harness.machine.version = 3
    for peer in ("node2", "node3"):
        harness.link(peer, f"s-{peer}")
    return harness, become_leader(harness)


def version_after_announcements(harness, term, held_by_node3):
    last_index = harness.log.last_index
    plain = VoterStatus(last_index, 3)
    held = plain if held_by_node3 is None else VoterStatus(last_index, held_by_node3, version_without_hold=3)
    for peer, status in (("node2", plain), ("node3", held), ("node2", plain)):
        harness.receive(peer, term, status)
    harness.replica.barrier(lambda _: None)
    harness.replica.tick()
    acknowledge_all(harness, term)
    return harness.replica.cluster_version


@pytest.mark.parametrize(
    ("leader", "follower", "expected"), [(None, None, 3), (2, None, 2), (None, 2, 2), (1, 2, 1), (2, 1, 1), (3, 3, 3)]
)
def test_the_version_rises_to_the_lowest_hold(tmp_path, leader, follower, expected):
    harness, term = leader_of_version_3(tmp_path, leader)
    assert version_after_announcements(harness, term, follower) == expected
    assert {frame.message.version for frame in harness.links["node2"].sent(VoterStatus)} == {leader or 3}
    voters = harness.replica.status().voters
    assert [(each.version, each.held_version) for each in voters] == [(3, leader), (3, None), (3, follower)]


def test_a_released_hold_lets_the_version_rise_and_a_late_one_does_not_lower_it(tmp_path):
    harness, term = leader_of_version_3(tmp_path, None)
    assert [version_after_announcements(harness, term, held) for held in (2, None, 1)] == [2, 3, 3]
