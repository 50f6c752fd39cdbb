"""The barrier with which an owner starts also raises the cluster version, if every voter supports a higher one."""

import pytest

from fencepost.cluster.messages import VoterStatus
from tests.rigs.raft import Bench, lead, settle


@pytest.mark.parametrize(("oldest", "silent", "expected"), [(1, False, 1), (2, False, 2), (2, True, 1)])
def test_a_barrier_completes_at_the_version_that_all_voters_support(tmp_path, oldest, silent, expected):
    """A peer that has been silent since before the last upgrade may have been downgraded."""
    bench = Bench(tmp_path)
    bench.machine.version = 2
    for peer in ("node2", "node3"):
        bench.link(peer, f"s-{peer}")
    term = lead(bench)
    bench.hear("node2", term, VoterStatus(bench.log.last_index, 2))
    bench.hear("node3", term, VoterStatus(bench.log.last_index, oldest))
    if not silent:
        bench.hear("node2", term, VoterStatus(bench.log.last_index, 2))
    assert bench.replica.cluster_version == 1

    versions = []
    bench.replica.barrier(lambda _: versions.append(bench.replica.cluster_version))
    bench.replica.tick()
    settle(bench, term)
    assert versions == [expected]
