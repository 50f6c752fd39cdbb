"""The packaged worker's options inside a cgroup namespace, as in an LXC or systemd-nspawn container."""

import subprocess

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, Cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes]


def test_own_cgroup_falls_back_with_a_warning(tmp_path):
    if subprocess.run(["unshare", "--cgroup", "true"], check=False).returncode:
        pytest.skip("cannot create a cgroup namespace")
    config, log = Cluster(tmp_path, voters=1).dir / "worker.toml", tmp_path / "log"
    words = ["unshare", "--cgroup", *FENCEPOST, "worker", "--config", config, "--hand-over", "--own-cgroup"]
    with log.open("wb") as out, subprocess.Popen(words, env=ENVIRON, stderr=out) as worker:
        try:
            wait_for("the worker to start", lambda: '"working"' in log.read_text() or worker.poll())
            assert worker.poll() is None, log.read_text()
        finally:
            worker.kill()
    assert "own_cgroup_unavailable" in log.read_text()
