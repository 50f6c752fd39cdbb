"""The Helm chart, installed into a real API server, with its containers run as local processes."""

import pytest
import yaml

from tests.rigs.helm import CHART, REQUIRED_VALUES, allow_pods, helm
from tests.rigs.kube_api import shared_api_server

pytestmark = [pytest.mark.host, pytest.mark.timeout(600)]

LOAD = "python3 /mnt/chart/volumes.py load"


def render(values):
    return helm(shared_api_server().admin_kubeconfig, "template", "fencepost", CHART, values=REQUIRED_VALUES | values)


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"image": ""}, "set image"),
        ({"clusterId": ""}, "set clusterId"),
        ({"voter": {"replicas": 5}}, "replicas"),
        ({"console": {"tlsSecret": "tls"}}, "requires console.url"),
        ({"worker": {"pods": [allow_pods("default")]}}, "could mount Fencepost's credentials"),
    ],
)
def test_invalid_values_are_rejected(values, error):
    done = render(values)
    assert done.returncode == 1
    assert error in done.stderr


def test_the_default_objects_are_valid_and_their_pods_meet_the_restricted_standard():
    api = shared_api_server()
    namespace = api.new_namespace("fencepost-worker")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api.request("PATCH", f"/api/v1/namespaces/{namespace}", {"metadata": {"labels": labels}})
    pods = []
    for manifest in yaml.safe_load_all(render({}).stdout):
        manifest["metadata"] |= {"namespace": namespace, "name": "test"}
        api.create(manifest, dry_run=True)
        if manifest["kind"] == "StatefulSet":
            spec = manifest["spec"]["template"]["spec"]
            spec["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
            pods.append(api.create({**manifest, "apiVersion": "v1", "kind": "Pod", "spec": spec}, dry_run=True))
    assert len(pods) == 2


def test_an_upgrade_restarts_only_the_pods_whose_configuration_changed():
    before, after = (
        [each for each in yaml.safe_load_all(render(values).stdout) if each["kind"] == "StatefulSet"]
        for values in ({}, {"worker": {"slots": 5}})
    )
    assert [each["metadata"]["name"] for each in after if each not in before] == ["fencepost-worker"]
