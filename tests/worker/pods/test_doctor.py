"""`doctor` against a real API server."""

import json

import pytest
import yaml

from fencepost.worker.engine.pods.api import OPTIONAL_PERMISSIONS, REQUIRED_PERMISSIONS
from tests.support.helm import CHART
from tests.support.pods import MARKS, PodNamespace, pod_cluster
from tests.support.processes import wait_for

pytestmark = MARKS
RULES = yaml.safe_load((CHART / "files/worker-rules.yaml").read_text())


def findings(cluster):
    done = cluster.cli("doctor", "--json", "--config", str(cluster.dir / "worker.toml"))
    return {each["check"]: (each["verdict"], each["says"]) for each in json.loads(done.stdout)}


def test_doctor_checks_exactly_the_documented_rules():
    documented = {(verb, resource) for rule in RULES for verb in rule["verbs"] for resource in rule["resources"]}
    assert documented == {*REQUIRED_PERMISSIONS, *OPTIONAL_PERMISSIONS}


def test_the_documented_rules_pass(tmp_path):
    kube = PodNamespace(tmp_path)
    found, version = findings(pod_cluster(kube, 1, 4)), kube.api.request("GET", "/version")
    assert found["kubernetes"] == ("good", f"Kubernetes v1.{version['minor']} accepts its credentials")
    assert found["rbac"][0] == "good"


@pytest.mark.parametrize(
    ("removed", "verdict", "missing"), [("events", "note", "list events,"), ("pods/log", "wrong", "get pods/log:")]
)
def test_a_missing_rule_is_named(tmp_path, removed, verdict, missing):
    kube = PodNamespace(tmp_path)
    cluster = pod_cluster(kube, 1, 4)
    kube.revoke(removed)
    found = wait_for("the changed role", lambda: (rbac := findings(cluster)["rbac"])[0] != "good" and rbac)
    assert found[0] == verdict
    assert found[1].startswith(f"in Kubernetes namespace {kube.name}, it may not {missing}")


def test_a_rejected_token_is_reported_but_not_printed(tmp_path):
    kube = PodNamespace(tmp_path)
    kube.token = "not-a-valid-token"
    found = findings(pod_cluster(kube, 1, 4))
    assert (found["kubernetes"][0], "status 401" in found["kubernetes"][1]) == ("wrong", True)
    assert kube.token not in str(found)
