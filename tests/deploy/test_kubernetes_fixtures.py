"""The stand-in kubelet and the chart's Role, against a real API server."""

from functools import partial

import pytest

from tests.support.kube_api import ApiError, shared_api_server
from tests.support.kubelet import Kubelet
from tests.support.pods import MARKS
from tests.support.processes import wait_for

pytestmark = MARKS


def test_a_gated_pod_runs_only_when_released_and_stops_gracefully(tmp_path):
    api = shared_api_server()
    namespace = api.new_namespace()
    request = partial(api.request, token=api.authorize_worker(namespace))
    script = "trap 'exit 7' TERM; echo up; sleep 600 & wait"
    spec = {
        "restartPolicy": "Never",
        "schedulingGates": [{"name": "example.com/gate"}],
        "initContainers": [{"name": "init", "image": "any"}],
        "containers": [{"name": "job", "image": "any", "command": ["sh", "-c", script]}],
    }
    with Kubelet(api, namespace, tmp_path) as kubelet:
        for name in ("gated", "released"):
            request("POST", kubelet.path, {"metadata": {"name": name, "finalizers": ["example.com/f"]}, "spec": spec})
        path = f"{kubelet.path}/released"
        request("PATCH", path, {"spec": {"schedulingGates": None}})
        wait_for("the start", lambda: request("GET", path)["status"]["phase"] == "Running")
        wait_for("the output", lambda: request("GET", f"{path}/log") == "up\n")
        request("DELETE", path)
        wait_for("the deletion", lambda: request("GET", path)["metadata"]["deletionGracePeriodSeconds"] == 0)
        assert request("GET", path)["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 7
        assert [(each.pod, each.container) for each in kubelet.starts] == [("released", "init"), ("released", "job")]
    for forbidden in (f"{namespace}/secrets", "default/pods"):
        with pytest.raises(ApiError, match=r"^403"):
            request("GET", f"/api/v1/namespaces/{forbidden}")
