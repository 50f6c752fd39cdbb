"""Workers use three voters with TLS through nginx as a TCP load balancer, configured as in the manual."""

import http.client
import re
import signal
import ssl
import subprocess
from contextlib import closing, contextmanager

import msgspec
import pytest

from tests.support.admission import POLL
from tests.support.processes import ROOT, STABLE_OWNER, Cluster, free_base_port, running_cluster, wait_for
from tests.support.releases import release_build
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(300)]
HOST = "127.0.0.9"  # not a voter's, so certificates cover it only through `balancer`


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path, workers=2, tls=True).set_timing(**STABLE_OWNER)
    made.balancer = f"{HOST}:{free_base_port(1)}"
    url = f'"https://{made.balancer}"'
    for path in made.dir.glob("*.toml"):
        text = path.read_text().replace("[admission]\n", f"[admission]\nbalancer = {url}\n")
        path.write_text(re.sub(r"(?m)^admission_urls = .*", f"admission_urls = [{url}]", text))
    with running_cluster(tmp_path, workers=0, made=made):
        made.apply(command_schedule("tick", RECORD_LAUNCH))
        yield made


@contextmanager
def balancer(cluster, without=None):
    site = re.search(r"(?s)```nginx\n(.*?)```", (ROOT / "docs/operate/tls.md").read_text())[1]
    site = site.replace("listen 7200", f"listen {cluster.balancer}")
    for n, name in enumerate(cluster.voters, 1):
        site = site.replace(f"10.0.0.{n}:720{n}", f"127.0.0.1:{cluster.base + 100 + n}" + " down" * (name == without))
    assert "10.0.0." not in site
    config, pid = cluster.folder / "nginx.conf", cluster.folder / "nginx.pid"
    config.write_text(f"load_module modules/ngx_stream_module.so; daemon off; pid {pid}; events {{}}\n{site}")
    with subprocess.Popen(["nginx", "-e", cluster.log("nginx"), "-c", config]) as process:
        try:
            wait_for("nginx", pid.exists)
            yield
        finally:
            process.terminate()


def expect_more_launches(cluster):
    before = len(launches(cluster.folder, "tick"))
    wait_for("more launches", lambda: len(launches(cluster.folder, "tick")) >= before + 3)
    assert set(launches(cluster.folder, "tick").values()) == {1}


def test_a_worker_joins_through_the_balancer_and_follows_the_owner(cluster):
    with balancer(cluster):
        invitation = cluster.cli("worker", "add", "worker9").stdout
        joined = cluster.folder / "joined"
        subprocess.run([*cluster.program, "join", joined], input=invitation, text=True, check=True)
        assert f'admission_urls = ["https://{cluster.balancer}"]' in (joined / "worker.toml").read_text()
        cluster.start("worker")
        expect_more_launches(cluster)
        hung = cluster.processes[cluster.wait_for_owner()]
        hung.send_signal(signal.SIGSTOP)
        try:
            expect_more_launches(cluster)
        finally:
            hung.send_signal(signal.SIGCONT)
        expect_more_launches(cluster)
        cluster.kill(cluster.wait_for_owner())
        expect_more_launches(cluster)


def poll_statuses(cluster, certificate):
    """Poll repeatedly with the token of worker2."""
    folder = cluster.dir / "credentials"
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    if certificate:
        context.load_cert_chain(folder / f"{certificate}.pem")
    headers = {"Authorization": f"Bearer {(folder / 'worker2.token').read_text().strip()}"}
    body = msgspec.json.encode(msgspec.structs.replace(POLL, wait_s=0.0))
    for _ in range(5):
        with closing(http.client.HTTPSConnection(cluster.balancer, context=context)) as connection:
            connection.request("POST", "/v1/poll", body, headers)
            yield connection.getresponse().status


@pytest.mark.parametrize("is_older", [False, True])
def test_followers_serve_a_worker_but_only_with_its_own_certificate(cluster, is_older):
    owner = cluster.wait_for_owner()
    with balancer(cluster, without=owner):
        cluster.start("worker", program=release_build() if is_older else ROOT)
        expect_more_launches(cluster)
        assert set(poll_statuses(cluster, "worker2")) == {421, 200}
        assert set(poll_statuses(cluster, "worker1")) == {403}
        assert set(poll_statuses(cluster, None)) == {403}
    assert cluster.wait_for_owner() == owner
