"""Copies of one application in separate namespaces, with a real voter and invited workers."""

import subprocess

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, running_cluster, wait_for

pytestmark = pytest.mark.processes


def test_worker_add_and_status_state_each_scope(tmp_path):
    with running_cluster(tmp_path, voters=1) as cluster:
        unrestricted = cluster.cli("worker", "add", "everything", "--pools", "default,gpu")
        assert "everything serves all namespaces in pools default, gpu, so it also runs" in unrestricted.stderr
        added = cluster.cli("worker", "add", "shop", "--namespaces", "shop")
        assert "shop serves namespace shop in pool default\n" in added.stderr
        subprocess.run([*FENCEPOST, "join", tmp_path / "shop"], input=added.stdout, text=True, env=ENVIRON, check=True)
        argv = [*FENCEPOST, "worker", "--config", tmp_path / "shop/worker.toml"]
        cluster.processes["shop"] = subprocess.Popen(argv, stderr=subprocess.DEVNULL, env=ENVIRON)
        wait_for("both workers", lambda: len(cluster.json("status")["workers"]) == 2)
        assert [each["namespaces"] for each in cluster.json("status")["workers"]] == [["shop"], None]
        assert (
            "Scope of shop: namespace shop in pool default.\nScope of worker1: all namespaces in pool default.\n"
            in cluster.cli("status").stdout
        )
