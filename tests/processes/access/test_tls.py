"""A cluster created by `fencepost init --host` uses TLS, on loopback."""

import http.client
import ssl
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.processes import Cluster, events, running_cluster, wait_for

pytestmark = [pytest.mark.processes]

RENEWED = 5
"""Each time a third of their life has passed: by then the first ones have ended."""
MANY = "\n".join(
    f"""
[[schedule]]
namespace = "demo"
name = "hello{number}"
every = "1s"
command.argv = ["true"]
"""
    for number in range(5)
)


def healthz(port: int, ca: Path) -> int:
    """Ask a probe's question as a kubelet does, without a certificate."""
    trusting = ssl.create_default_context(cafile=ca)
    with closing(http.client.HTTPSConnection("127.0.0.1", port, context=trusting)) as there:
        there.request("GET", "/healthz")
        return there.getresponse().status


def test_certificates_are_renewed_under_load_without_a_lost_link_or_run(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, tls=True)
    cluster.program = [sys.executable, "-m", "tests.support.short_certificates"]
    cluster.issue_expiring_certificate("worker1")
    node = cluster.dir / "node1.toml"
    node.write_text(node.read_text().replace("[listen]", f'[listen]\nprobes = "127.0.0.1:{cluster.base + 9}"'))
    with running_cluster(tmp_path, made=cluster):
        cluster.apply(MANY)
        processes = [*cluster.voters, "worker"]
        wait_for(
            "every process to renew its certificate some times",
            lambda: all(len(events(cluster, name, "certificate renewed")) >= RENEWED for name in processes),
        )
        done = cluster.json("status")["runs"]["Succeeded"]
        wait_for("more runs", lambda: cluster.json("status")["runs"]["Succeeded"] > done)
        ended = {run["state"] for run in cluster.runs()} - {"Pending", "Active", "Skipped"}  # a busy machine skips some
        assert ended == {"Succeeded"}
        for name in cluster.voters:
            assert events(cluster, name, "link down") == []
            assert events(cluster, name, "client protocol error") == []
        assert healthz(cluster.base + 9, cluster.dir / "credentials" / "ca.pem") == 200
