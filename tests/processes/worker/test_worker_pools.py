"""`fencepost worker pools` with a real voter and an invited worker."""

import subprocess

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, running_cluster, wait_for

pytestmark = pytest.mark.processes

SCHEDULES = """
[[pool]]
name = "extra"
limit = 2

[[schedule]]
namespace = "demo"
name = "extra"
every = "365d"
pool = "extra"
command.argv = ["true"]

[[schedule]]
namespace = "demo"
name = "long"
every = "365d"
command.argv = ["sh", "-c", "touch started; until [ -e release ]; do sleep 0.05; done"]
"""


def test_one_command_changes_the_pools_of_a_running_worker(tmp_path):
    config = tmp_path / "web3" / "worker.toml"

    def start_worker():
        with cluster.log("web3").open("ab") as log:
            argv = [*FENCEPOST, "worker", "--config", config]
            cluster.processes["web3"] = subprocess.Popen(argv, stdout=log, stderr=log, cwd=tmp_path, env=ENVIRON)

    def worker_field(name):
        return [each[name] for each in cluster.json("status")["workers"] or ()]

    with running_cluster(tmp_path, voters=1, workers=0) as cluster:
        cluster.apply(SCHEDULES)
        invitation = cluster.cli("worker", "add", "web3").stdout
        subprocess.run([*FENCEPOST, "join", config.parent], input=invitation, text=True, env=ENVIRON, check=True)
        start_worker()
        try:
            cluster.cli("trigger", "demo/long")
            wait_for("the job", (tmp_path / "started").exists)
            changed = cluster.cli("worker", "pools", "web3", "extra")
            assert (changed.returncode, changed.stderr) == (0, "")
            assert cluster.cli("trigger", "demo/extra", "--wait").returncode == 0
            assert worker_field("pools") == [["extra"]]
        finally:
            (tmp_path / "release").touch()
        wait_for("the removed pool's job", lambda: cluster.runs("--schedule", "demo/long")[0]["state"] == "Succeeded")

        cluster.kill("web3")
        config.write_text('pools = ["extra"]\n' + config.read_text())  # as earlier releases wrote it
        start_worker()
        wait_for("the restricted worker", lambda: worker_field("listed_pools") == [["extra"]])
        changed = cluster.cli("worker", "pools", "web3", "default,extra")
        assert (changed.returncode, "delete `pools` from its worker.toml" in changed.stderr) == (0, True)
