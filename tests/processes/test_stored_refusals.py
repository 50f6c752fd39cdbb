"""A refusal that settles a key is replicated, and none settles one without a quorum."""

import pytest

import fencepost
from tests.support.processes import Cluster, wait_for

pytestmark = pytest.mark.processes

MISTYPED = (("rerun", "--schedule", "demo/tock"), ("drain", "worker9"))


def test_a_mistyped_name_exits_with_1_across_a_failover_and_with_3_in_an_outage(tmp_path):
    cluster = Cluster(tmp_path, voters=3)
    try:
        cluster.start(*cluster.voters)
        owner = cluster.wait_for_owner()
        commands = [(*words, "--key", fencepost.new_key()) for words in MISTYPED]
        assert [cluster.cli(*each).returncode for each in commands] == [1, 1]

        cluster.kill(owner)
        successor = wait_for("a new owner", lambda: (name := cluster.owner()) != owner and name)
        for each in commands:
            retry = cluster.cli(*each)
            assert (retry.returncode, "use a new key" in retry.stderr) == (1, True)

        cluster.kill(*set(cluster.voters) - {owner, successor})
        for words in MISTYPED:
            assert cluster.cli(*words, "--key", fencepost.new_key(), retry_for_s=0.5).returncode == 3
    finally:
        cluster.stop()
