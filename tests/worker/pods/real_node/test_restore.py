"""A restored cluster and the pods that it has no record of, on a real kubelet."""

import pytest

from tests.support.lost_cluster import lose_and_restore, take_backup, wait_for_status
from tests.support.processes import HANG_S, events, wait_for

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(900)]


def test_untracked_pods_are_reported_and_do_not_block_a_drain(jobs):
    take_backup(jobs.cluster)
    finished = jobs.trigger("finished", "until [ -e /host/go ]; do sleep 0.2; done; exit 3")
    running = jobs.trigger("running", "trap 'exit 9' TERM; sleep 900 & wait")
    wait_for("both containers", lambda: jobs.starts(finished) and jobs.starts(running), 2 * HANG_S)
    lose_and_restore(jobs.cluster)
    (jobs.host / "go").touch()
    wait_for_status(jobs.cluster, "demo/finished exited with code 3", "demo/running is running")

    node = jobs.pod(finished)["spec"]["nodeName"]
    jobs.node.kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=120s")

    assert not jobs.pods()
    logged = events(jobs.cluster, "worker", "untracked_pod_deleted")
    assert {each["run_id"]: each["exit_code"] for each in logged} == {finished: 3, running: 9}
    assert jobs.starts(finished) == jobs.starts(running) == [(1, "job")]
