"""How a worker finds its pod, and the checks that follow from what it found."""

import msgspec
import pytest

from fencepost.models.recovery.recovery_advice import pod_checks
from fencepost.worker.engine.linux.own_pod import find_own_pod
from fencepost.worker.protocol.worker_pod import WorkerPod

UID = "6f1c2a9e-3b7d-4c58-9e21-0a4d5b6c7d8e"
MOUNT = (
    f"90 80 8:1 /var/lib/kubelet/pods/{UID}/containers/worker/1a2b3c4d /dev/termination-log rw - ext4 /dev/sda1 rw\n"
)
ACCOUNT = "var/run/secrets/kubernetes.io/serviceaccount/namespace"


@pytest.mark.parametrize(
    ("files", "label", "programs"),
    [
        ({ACCOUNT: "apps"}, "apps/shop-1", ["kubectl", "crictl"]),
        (
            {"etc/resolv.conf": "search apps.svc.cluster.local svc.cluster.local\n"},
            "apps/shop-1",
            ["kubectl", "crictl"],
        ),
        ({ACCOUNT: "not a name"}, "shop-1", ["crictl"]),
        (
            {ACCOUNT: "apps", "etc/hosts": "# Kubernetes-managed hosts file (host network).\n"},
            f"apps/{UID}",
            ["crictl"],
        ),
    ],
)
def test_the_kubelets_files_identify_the_pod(tmp_path, files, label, programs):
    assert find_own_pod("shop-1", tmp_path) is None
    for name, text in {"proc/self/mountinfo": MOUNT, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    pod = find_own_pod("shop-1", tmp_path)
    assert (pod.label, pod.uid, pod.container) == (label, UID, "worker")
    assert [each.command.split()[0] for each in pod_checks(pod, "node-1")] == programs


def test_the_pods_own_host_name_is_not_presented_as_its_node():
    assert "on every node" in pod_checks(WorkerPod("apps", "shop-1", UID, "worker"), "shop-1")[-1].instruction


@pytest.mark.parametrize("name", ["a/b", "a,b", "a b", "--all", "a\n"])
def test_a_name_that_would_change_a_printed_command_is_refused(name):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"namespace": "", "name": name, "uid": UID, "container": "worker"}, WorkerPod)
