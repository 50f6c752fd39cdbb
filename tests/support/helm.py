"""The Kubernetes programs, and rendering of the Helm chart."""

import json
import os
import shutil
import subprocess

import pytest
import yaml

from tests.support.processes import HANG_S, ROOT

CHART = ROOT / "deploy/helm/fencepost"
REQUIRED_VALUES = {"image": "fencepost:test", "clusterId": "75f42893-e813-4e9e-b3c4-2be26a33f70b"}


def program(name):
    """Return the path of a program, preferring the one that .ci/run installs. If missing, skip the test or fail in CI."""
    found = shutil.which(name, path="/opt/kubernetes/bin") or shutil.which(name)
    if not found:
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)(f"needs {name}; see .ci/run")
    return found


def helm(kubeconfig, *args, values=None):
    """Run helm against only the cluster in `kubeconfig`, ignoring the caller's environment."""
    command = [program("helm"), f"--kubeconfig={kubeconfig}", *args, *([] if values is None else ["--values=-"])]
    environ = {"HOME": str(kubeconfig.parent)}
    return subprocess.run(
        command, input=json.dumps(values), env=environ, capture_output=True, text=True, timeout=HANG_S, check=False
    )


def allow_pods(namespace):
    """Return an entry of `worker.pods` that lets all schedules use a Kubernetes namespace."""
    return {"namespace": "*", "kubernetesNamespace": namespace, "serviceAccounts": ["default"]}


def worker_rbac(kubeconfig, namespace):
    """Render the objects that let the service account `default/fencepost-worker` run pods in `namespace`."""
    values = {**REQUIRED_VALUES, "worker": {"pods": [allow_pods(namespace)]}}
    done = helm(kubeconfig, "template", "fencepost", CHART, "--show-only=templates/rbac.yaml", values=values)
    assert done.returncode == 0, done.stderr
    return list(yaml.safe_load_all(done.stdout))
