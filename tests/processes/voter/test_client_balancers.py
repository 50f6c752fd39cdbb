"""Clients have one address: nginx, configured as in the manual, before three consoles with TLS."""

import asyncio
import re
import signal
import ssl
import subprocess
from contextlib import closing, contextmanager
from http.client import HTTPSConnection

import pytest

import fencepost
from fencepost.config.client_file import load_client
from tests.support.certificates import ClusterCA
from tests.support.processes import HANG_S, ROOT, events, free_base_port, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(300)]

CONSOLE = """
management_urls = ["{voter}"]
listen = "127.0.0.1:{port}"
cluster = "shop"
tls = {{ certificate = "jobs.pem", key = "jobs.pem" }}
api = true
"""
SCHEDULE = """
[[schedule]]
namespace = "shop"
name = "{}"
manual = true
overlap = "allow"
command.argv = ["true"]
"""


def start_consoles(cluster, base):
    """Give each voter a console that reaches only that voter, as on separate hosts."""
    authority = ClusterCA()
    (cluster.dir / "jobs-ca.pem").write_bytes(authority.ca)
    (cluster.dir / "jobs.pem").touch(0o600)
    (cluster.dir / "jobs.pem").write_bytes(authority.issue_pem("localhost"))
    for n, voter in enumerate(load_client(cluster.dir / "operator.toml").management_urls, 1):
        (cluster.dir / f"console-node{n}.toml").write_text(CONSOLE.format(voter=voter, port=base + n))
        cluster.start(f"console-node{n}")
    wait_for("the consoles", lambda: all(events(cluster, f"console-{each}", "serving") for each in cluster.voters))


@contextmanager
def balancer(folder, kind, base):
    """Run the manual's nginx configuration of this kind on port `base`."""
    site = re.search(rf"(?s)```nginx\n({kind} .*?)```", (ROOT / "docs/reference/http-api.md").read_text())[1]
    site = re.sub(r"10\.0\.0\.(\d):7501", lambda host: f"127.0.0.1:{base + int(host[1])}", site)
    site = site.replace("listen 443", f"listen 127.0.0.1:{base}").replace("jobs.key", "jobs.pem")
    places = "".join(
        f"{each}_temp_path {folder}/{each};" for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    site = site.replace("/etc/nginx", str(folder)).replace("http {", f"http {{ access_log off; {places}")
    config, pid = folder / "nginx.conf", folder / "nginx.pid"
    config.write_text(f"load_module modules/ngx_stream_module.so; daemon off; pid {pid}; events {{}}\n{site}")
    with subprocess.Popen(["nginx", "-e", folder / "nginx.log", "-c", config]) as process:
        try:
            wait_for("nginx to start", pid.exists)
            yield
        finally:
            process.terminate()


@contextmanager
def hung_host(cluster, voter):
    processes = [cluster.processes[voter], cluster.processes[f"console-{voter}"]]
    for each in processes:
        each.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for each in processes:
            each.send_signal(signal.SIGCONT)


@contextmanager
def stopped_voter(cluster, voter):
    """Its console keeps answering, so the balancer keeps choosing it."""
    cluster.kill(voter)
    yield
    cluster.start(voter)
    wait_for("the voter to return", lambda: cluster.is_ready(voter) and cluster.has_linked(voter))


def readiness(cluster, port):
    tls = ssl.create_default_context(cafile=cluster.dir / "jobs-ca.pem")
    with closing(HTTPSConnection("127.0.0.1", port, context=tls, timeout=HANG_S)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status


@pytest.mark.parametrize("kind", ["stream", "http"])
def test_clients_outlast_the_loss_of_each_host_behind_one_address(tmp_path, kind):
    base, triggers = free_base_port(3), 0
    with running_cluster(tmp_path, workers=0) as cluster:
        cluster.apply("".join(map(SCHEDULE.format, cluster.voters)))
        start_consoles(cluster, base)
        config = cluster.dir / "app.toml"
        address = f'management_urls = ["https://127.0.0.1:{base}"]\ntls.ca = "jobs-ca.pem"'
        config.write_text(
            re.sub(r"(?s)management_urls = \[.*?\]", address, (cluster.dir / "operator.toml").read_text())
        )
        blocking, asynchronous = fencepost.Client.from_config(config), fencepost.AsyncClient.from_config(config)
        with balancer(cluster.dir, kind, base), blocking, asyncio.Runner() as loop:
            for fault in (hung_host, stopped_voter):
                for voter in cluster.voters:
                    with fault(cluster, voter):
                        blocking.trigger(f"shop/{voter}")
                        loop.run(asynchronous.trigger(f"shop/{voter}"))
                        for command in (["trigger", f"shop/{voter}"], ["runs"], ["schedules"]):
                            done = cluster.cli(*command, config=config.name)
                            assert done.returncode == 0, done.stderr
                        triggers += 3
        assert len(cluster.runs()) == triggers
        wait_for("the console to be ready", lambda: readiness(cluster, base + 1) == 200)
        cluster.kill("node2", "node3")
        wait_for("the console to notice that its voter is cut off", lambda: readiness(cluster, base + 1) == 503)
