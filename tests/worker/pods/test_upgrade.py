"""A pod outlives the upgrade and the rollback of its worker."""

import pytest

from tests.support.pods import MARKS, PodNamespace, one_run, pod_cluster
from tests.support.processes import HANG_S, ROOT, running_cluster, wait_for
from tests.support.releases import release_build

pytestmark = MARKS


@pytest.mark.parametrize("direction", ["upgrade", "rollback"])
def test_the_other_release_reports_the_result_of_a_running_pod(tmp_path, direction):
    first, second = (release_build(), ROOT) if direction == "upgrade" else (ROOT, release_build())
    kube = PodNamespace(tmp_path)
    cluster = pod_cluster(kube, 1, 4, init_with=release_build())
    with kube.kubelet as node, running_cluster(tmp_path, workers=0, made=cluster):
        cluster.start("worker", program=first, options=["--hand-over"])
        cluster.apply(one_run("report", f"until test -e {tmp_path}/finish; do sleep 0.1; done; exit 7"))
        wait_for("the container", lambda: node.starts)
        cluster.processes["worker"].terminate()
        assert cluster.processes["worker"].wait(HANG_S) == 0
        cluster.start("worker", program=second)
        (tmp_path / "finish").touch()

        (run,) = cluster.runs("--schedule", "demo/report", "--state", "Failed")
        assert [attempt["exit_code"] for attempt in run["attempts"]] == [7]
        wait_for("cleanup", lambda: not kube.pods())
        assert len(node.starts) == 1
