"""`doctor`'s checks of Kubernetes that need no API server. The others are in tests/worker/pods/test_doctor.py."""

import json
import os

import pytest

from fencepost.doctor.facts import KubernetesFacts
from fencepost.doctor.kubernetes import check_kubernetes
from fencepost.main import main
from tests.support.processes import Cluster

TABLE = """
[kubernetes]
kubeconfig = "kubeconfig"
allow = [{ namespace = "*", kubernetes_namespace = "jobs", service_accounts = ["default"] }]
"""


@pytest.mark.parametrize(
    ("version", "verdict"),
    [
        ("v1.29.15", "wrong"),
        ("v1.4.0", "wrong"),
        ("v1.30.0-eks-036c24b", "good"),
        ("v1.100.1+k3s1", "good"),
        ("", "note"),
    ],
)
def test_the_server_must_have_scheduling_gates(version, verdict):
    assert [each[1] for each in check_kubernetes(KubernetesFacts(version=version))] == [verdict]


@pytest.fixture
def folder(tmp_path):
    """A cluster folder whose worker has a kubeconfig with a credential plugin, which creates the file `ran`."""
    cluster = Cluster(tmp_path, 1)
    with (cluster.dir / "worker.toml").open("a") as file:
        file.write(TABLE)
    version = {"apiVersion": "client.authentication.k8s.io/v1"}
    credential = json.dumps({**version, "kind": "ExecCredential", "status": {"token": "t"}})
    plugin = {**version, "command": "sh", "args": ["-c", f"touch {tmp_path}/ran; echo '{credential}'"]}
    config = {
        "clusters": [{"name": "a", "cluster": {"server": f"https://127.0.0.1:{cluster.base + 1}"}}],
        "users": [{"name": "a", "user": {"exec": plugin}}],
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "current-context": "a",
    }
    (cluster.dir / "kubeconfig").write_text(json.dumps(config))
    return cluster.dir


def kubernetes_findings(folder, capsys):
    main(["doctor", "--json", "--config", str(folder / "worker.toml")])
    return [
        (each["verdict"], each["says"]) for each in json.loads(capsys.readouterr().out) if each["check"] == "kubernetes"
    ]


def test_a_missing_kubeconfig_is_named(folder, capsys):
    (folder / "kubeconfig").unlink()
    [(verdict, message)] = kubernetes_findings(folder, capsys)
    assert (verdict, f"cannot load Kubernetes credentials from {folder}/kubeconfig" in message) == ("wrong", True)


def test_an_unreachable_server_is_a_problem(folder, capsys):
    [(verdict, message)] = kubernetes_findings(folder, capsys)
    assert (verdict, message.partition(":")[0]) == ("wrong", "cannot reach the Kubernetes API")
    assert (folder.parent / "ran").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to give a file away")
@pytest.mark.parametrize("name", ["kubeconfig", "worker.toml", "."])
def test_root_does_not_run_the_plugin_of_another_user(folder, capsys, name):
    os.chown(folder / name, 65534, -1)
    [(verdict, message)] = kubernetes_findings(folder, capsys)
    assert (verdict, message.endswith("run doctor as that user")) == ("note", True)
    assert not (folder.parent / "ran").exists()


def test_the_kubeconfig_of_a_folder_in_the_working_directory_is_not_trusted(folder, capsys, monkeypatch):
    monkeypatch.chdir(folder.rename(folder.with_name(".fencepost")).parent)
    assert main(["doctor"]) == 2
    assert capsys.readouterr().err.endswith("pass --config .fencepost\n")
    assert not (folder.parent / "ran").exists()
