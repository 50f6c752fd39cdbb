"""The refusals of the chart's `load-voters.sh`, against a real API server. The tests on a node cover its success."""

import subprocess
from pathlib import Path

import pytest

from tests.support.helm import CHART, REQUIRED_VALUES, helm, program
from tests.support.kube_api import shared_api_server
from tests.support.pods import MARKS
from tests.support.processes import HANG_S

pytestmark = [*MARKS, pytest.mark.timeout(600)]

EMPTY, USED = {"running": {}}, {"terminated": {"exitCode": 0}}


def install(api, setup_states):
    """Install the chart, create voters' pods whose setup containers have these states, and return the namespace."""
    namespace = api.new_namespace()
    done = helm(api.admin_kubeconfig, "install", "jobs", CHART, f"--namespace={namespace}", values=REQUIRED_VALUES)
    assert done.returncode == 0, done.stderr
    pods = f"/api/v1/namespaces/{namespace}/pods"
    spec = {"initContainers": [{"name": "setup", "image": "a"}], "containers": [{"name": "voter", "image": "a"}]}
    for n, state in enumerate(setup_states, 1):
        api.request("POST", pods, {"metadata": {"name": f"jobs-voter-{n}"}, "spec": spec})
        status = {"initContainerStatuses": [{"name": "setup", "state": state}]}
        api.request("PATCH", f"{pods}/jobs-voter-{n}/status", {"status": status})
    return namespace


@pytest.mark.parametrize(
    ("states", "local", "error"),
    [
        pytest.param([EMPTY, EMPTY, USED], "123", "jobs-voter-3 already has data", id="an old volume remains"),
        pytest.param([EMPTY] * 3, "", "jobs-voter-1 has no data", id="the volumes were lost"),
        pytest.param([{"waiting": {"reason": "ImagePullBackOff"}}], "123", "cannot pull its image", id="wrong tag"),
        pytest.param([USED, EMPTY, EMPTY], "23", "jobs-voter-2 does not have a host", id="a resumed transfer fails"),
    ],
)
def test_a_failure_gives_its_cause_and_keeps_the_local_data(tmp_path, states, local, error):
    api = shared_api_server()
    data = tmp_path / "my cluster/data"
    data.mkdir(parents=True)
    directories = [data / f"node{n}" for n in local]
    for each in directories:
        each.mkdir()
    path = f"{Path(program('kubectl')).parent}:/usr/bin:/bin"
    env = {"PATH": path, "HOME": str(tmp_path), "KUBECONFIG": str(api.admin_kubeconfig)}
    argv = ["sh", CHART / "load-voters.sh", data.parent, install(api, states), "jobs"]
    done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert done.returncode == 1
    assert error in done.stderr
    assert sorted(data.iterdir()) == directories
