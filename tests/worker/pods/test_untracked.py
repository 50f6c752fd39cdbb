"""Pods that a restored cluster has no record of: real voters and workers, a real API server, the stand-in kubelet."""

import re
import subprocess

import pytest

from tests.support.helm import program
from tests.support.lost_cluster import lose_and_restore, take_backup, wait_for_status
from tests.support.pods import MARKS, PodNamespace, one_run, pod_cluster
from tests.support.processes import HANG_S, STABLE_OWNER, events, running_cluster, wait_for

pytestmark = [*MARKS, pytest.mark.timeout(400)]


def launch(kube, cluster, schedule, exit_code=0, until="go"):
    """Start a job that waits for a file, and return its pod's name."""
    started = len(kube.kubelet.starts)
    cluster.apply(one_run(schedule, f"until test -e {kube.folder}/{until}; do sleep 0.2; done; exit {exit_code}"))
    wait_for("its container", lambda: len(kube.kubelet.starts) > started)
    return next(name for name in pod_names(kube) if name.startswith(schedule))


def pod_names(kube):
    return {each["metadata"]["name"] for each in kube.pods()}


def follow_advice(kube, status, verb):
    """Run the one `kubectl` command with this verb in the output of `status`."""
    (words,) = re.findall(rf"`kubectl ({verb} [^`]+)`", status)
    config = kube.api.write_kubeconfig(kube.folder / "admin", kube.api.admin_token)
    options = [f"--kubeconfig={config}", f"--cache-dir={kube.folder}/cache"]
    subprocess.run([program("kubectl"), *options, *words.split()], check=True, timeout=2 * HANG_S)


def logged_results(cluster):
    return {(each["schedule"], each["exit_code"]) for each in events(cluster, "worker", "untracked_pod_deleted")}


@pytest.mark.gate
def test_only_this_clusters_untracked_pods_are_reported_and_released(tmp_path):
    kube = PodNamespace(tmp_path)
    made = pod_cluster(kube, 3, 8).set_timing(**STABLE_OWNER)
    with kube.kubelet as node, running_cluster(tmp_path, made=made) as cluster:
        known = launch(kube, cluster, "known")
        take_backup(cluster)
        failed = launch(kube, cluster, "failed", exit_code=3)
        running = launch(kube, cluster, "running", until="never")
        foreign = launch(kube, cluster, "foreign")
        kube.request("PATCH", foreign, {"metadata": {"annotations": {"fencepost/cluster-id": "another"}}})
        lose_and_restore(cluster)
        (tmp_path / "go").touch()
        for name in (known, foreign):
            kube.request("DELETE", name)

        status = wait_for_status(cluster, "demo/failed exited with code 3", "demo/running is running")
        assert pod_names(kube) == {known, failed, running, foreign}
        node.partitioned = True
        kube.request("DELETE", running, {"gracePeriodSeconds": 0})
        wait_for_status(cluster, "demo/running may still be running")
        assert {each["name"] for each in cluster.json("status")["untracked_pods"]} == {failed, running}

        follow_advice(kube, status, "delete")
        assert pod_names(kube) == {known, running, foreign}
        assert logged_results(cluster) == {("demo/failed", 3)}
        assert len(node.starts) == 4
