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
