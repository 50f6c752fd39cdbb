"""The CA's expiry is announced, stops connections, and is undone by the documented rotation, on shifted clocks."""

import shutil
import subprocess
from pathlib import Path

import pytest

from fencepost.tls.authority import CA_LIFETIME
from tests.fencepost.tls.test_page import blocks
from tests.support.processes import ENVIRON, FENCEPOST, Cluster, events, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

LIBRARY = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not (LIBRARY and shutil.which("openssl")), reason="apt-get install libfaketime openssl"),
]


def shifted(days):
    return ["env", f"LD_PRELOAD={LIBRARY}", f"FAKETIME={days:+}d", "FAKETIME_DONT_FAKE_MONOTONIC=1"]


def restart(cluster):
    cluster.stop()
    cluster.start_voters()
    cluster.start("worker")


def run_job(cluster):
    before = launches(cluster.folder, "probe").total()
    assert cluster.cli("trigger", "test/probe").returncode == 0
    wait_for("the job", lambda: launches(cluster.folder, "probe").total() == before + 1)


@pytest.mark.parametrize("days_left", [30, -1], ids=["before expiry", "after expiry"])
def test_a_ca_of_twenty_years_is_replaced_as_documented(tmp_path, days_left):
    cluster, made = Cluster(tmp_path, 1, tls=True), tmp_path / "old"
    init = [*FENCEPOST, "init", str(made), "--voters=1", "--host=node1=127.0.0.1"]
    subprocess.run([*shifted(days_left - CA_LIFETIME.days), *init], env=ENVIRON, check=True, capture_output=True)
    for name in ("ca.pem", "ca.key", "worker1.pem"):
        shutil.copy(made / "credentials" / name, cluster.dir / "credentials")
    create_ca, _, trust_both, install_key, remove_old = blocks("sh")

    def run(script):
        subprocess.run(["sh", "-euc", script], cwd=cluster.dir, check=True, capture_output=True)

    def conditions():
        return {each["name"] for each in cluster.json("status")["conditions"]}

    try:
        run(f"mkdir -p new/credentials; cd new\n{create_ca}")
        if days_left > 0:
            for step in (":", trust_both):
                run(step)
                restart(cluster)
                cluster.apply(command_schedule("probe", RECORD_LAUNCH, every="365d"))
                run_job(cluster)
                assert "certificate" in conditions()
        else:
            refused = cluster.call("runner", "--config", str(cluster.dir / "node1.toml"))
            assert refused.returncode != 0
            assert "the CA certificate expired on" in refused.stderr
            assert "copy ca.pem" not in refused.stderr
            run(trust_both)
        run(install_key)
        restart(cluster)
        cluster.apply(command_schedule("probe", RECORD_LAUNCH, every="365d"))
        run_job(cluster)
        wait_for("the warnings to end", lambda: not conditions() & {"certificate", "worker_certificate"})
        assert events(cluster, "worker", "certificate renewed")
        run(remove_old)
        restart(cluster)
        run_job(cluster)
    finally:
        cluster.stop()
