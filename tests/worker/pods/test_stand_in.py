"""The stand-in kubelet finishes each scenario with the status that a real one wrote."""

import pytest

from tests.support.pod_statuses import recorded
from tests.support.pods import MARKS, PodNamespace
from tests.support.processes import wait_for

pytestmark = MARKS
WAIT = "touch ready; until [ -e go ]; do sleep 0.1; done"
EXITS_0, EXITS_3 = (f"trap 'exit {code}' TERM; {WAIT}" for code in (0, 3))


def delete(kube):
    kube.request("DELETE", "job")


def drain(kube):
    kube.request("POST", "job/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "job"}})


def shorten_deadline(kube):
    kube.request("PATCH", "job", {"spec": {"activeDeadlineSeconds": 1}})


def lose_records(kube):
    kube.kubelet.lose_records("job")


SCENARIOS = {
    "succeeded": ({"setup": "true", "job": "true", "other": "true"}, None),
    "failed": ({"job": "exit 3"}, None),
    "init-failed": ({"setup": "exit 4", "job": "true"}, None),
    "deleted-exit-0": ({"job": EXITS_0}, delete),
    "deleted-exit-3": ({"job": EXITS_3}, delete),
    "deleted-during-init": ({"setup": EXITS_0, "job": "true"}, delete),
    "mistyped-image": ({"job": None}, delete),
    "drained": ({"job": EXITS_0}, drain),
    "deadline": ({"job": EXITS_0}, shorten_deadline),
    "evicted": ({"job": f"trap '' TERM; {WAIT}"}, lambda kube: kube.kubelet.evict("job", "over its storage limit")),
    "rebooted": ({"job": WAIT}, lambda kube: kube.kubelet.reboot("job")),
    "container-removed": ({"job": WAIT}, lose_records),
    "records-lost": ({"job": WAIT}, lose_records),
    "init-rerun-failed": ({"setup": f"mkdir lock || exit; {WAIT}", "job": "true"}, lose_records),
}
"""The script of each container (None for a missing image), and what happens once the first runs or cannot start."""


def summary(pod):
    """Return the fields that the engine draws conclusions from."""

    def state(value):
        return [(kind, each.get("reason"), each.get("exitCode"), "containerID" in each) for kind, each in value.items()]

    status = pod["status"]
    conditions = {each["type"]: each for each in status["conditions"]}
    return {
        "phase": (status["phase"], status.get("reason")),
        "sandbox": conditions["PodReadyToStartContainers"]["status"],
        "disruption": conditions.get("DisruptionTarget", {}).get("reason"),
        "unseen generations": pod["metadata"]["generation"] - status["observedGeneration"],
        "containers": {
            each["name"]: (state(each["state"]), state(each["lastState"]), each["restartCount"], "containerID" in each)
            for each in status.get("initContainerStatuses", []) + status["containerStatuses"]
        },
    }


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_final_status_is_the_recorded_one(tmp_path, name):
    (scripts, disturb), kube = SCENARIOS[name], PodNamespace(tmp_path)
    containers = [
        {"name": key, "image": "present" if text else "missing", "command": ["sh", "-c", text or ""]}
        for key, text in scripts.items()
    ]
    init = [each for each in containers if each["name"] == "setup"]
    spec = {"initContainers": init, "containers": containers[len(init) :], "restartPolicy": "Never"}
    kube.kubelet.missing_images.add("missing")

    def is_underway():
        reported = str(kube.pods()[0]["status"])
        return "ImagePullBackOff" in reported or ("running" in reported and (kube.kubelet.folder / "ready").exists())

    with kube.kubelet:
        metadata = {"name": "job", "finalizers": ["fencepost/result"]}
        kube.request("POST", "", {"metadata": metadata, "spec": {**spec, "terminationGracePeriodSeconds": 2}})
        if disturb:
            wait_for("the first container", is_underway)
            disturb(kube)
        wait_for("the final status", lambda: kube.pods()[0]["status"]["phase"] in {"Succeeded", "Failed"})
        delete(kube)  # as the worker did before the recording ended
        assert summary(kube.pods()[0]) == summary(recorded(name)[-1])
