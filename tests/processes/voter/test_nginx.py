"""nginx, configured by deploy/nginx, terminates TLS for workers, and clients fail over from a broken nginx."""

import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import fencepost
from tests.support.certificates import ClusterCA
from tests.support.processes import ROOT, Cluster, events, free_base_port, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(180)]

EVERY_SECOND = """
[[schedule]]
namespace = "demo"
name = "hello"
every = "1s"
command.argv = ["true"]
"""


def replaced(text: str, *changes: tuple[str, str]) -> str:
    for old, new in changes:
        assert old in text, old
        text = text.replace(old, new)
    return text


@contextmanager
def nginx(folder: Path, site: str) -> Iterator[Path]:
    """Run nginx with one site, and yield its log."""
    program = shutil.which("nginx")
    assert program, "no nginx here: apt-get install nginx-light"
    (folder / "site.conf").write_text(site)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    places = "".join(f"{kind}_temp_path {folder}/{kind};\n" for kind in kinds)
    (folder / "nginx.conf").write_text(
        f"daemon off; pid {folder}/pid; events {{}}\nhttp {{ access_log off; {places} include {folder}/site.conf; }}\n"
    )
    log = folder / "nginx.log"
    process = subprocess.Popen([program, "-e", str(log), "-c", str(folder / "nginx.conf")])
    try:
        wait_for("nginx to start", lambda: (folder / "pid").exists() or process.poll() is not None)
        assert process.poll() is None, log.read_text()
        yield log
    finally:
        process.terminate()
        process.wait()


def test_a_worker_works_through_nginx_and_renews_its_certificate_there(tmp_path: Path) -> None:
    cluster, issuer, port = Cluster(tmp_path, voters=1, tls=True), ClusterCA(), free_base_port(1)
    cluster.program = [sys.executable, "-m", "tests.support.short_certificates"]
    own = tmp_path / "nginx"
    own.mkdir()
    (own / "ca.pem").write_bytes(issuer.ca)
    (own / "own.pem").write_bytes(issuer.issue_pem("node1.example"))
    site = replaced(
        (ROOT / "deploy" / "nginx" / "fencepost.conf").read_text(),
        ("127.0.0.1:7201;", f"127.0.0.1:{cluster.base + 101};"),
        ("listen 7443", f"listen 127.0.0.1:{port}"),
        ("/etc/nginx/fencepost/node1.example.crt", str(own / "own.pem")),
        ("/etc/nginx/fencepost/node1.example.key", str(own / "own.pem")),
        ("/etc/fencepost/credentials/ca.pem", str(cluster.dir / "credentials" / "ca.pem")),
    )
    node, worker = cluster.dir / "node1.toml", cluster.dir / "worker.toml"
    urls = f'["https://127.0.0.1:{port}"]'
    text = re.sub(r"(?m)^urls = .*$", f"urls = {urls}", node.read_text())
    node.write_text(replaced(text, ("[tls]\n", "[tls]\nadmission = false\n")))
    text = re.sub(r"(?m)^admission_urls = .*$", f"admission_urls = {urls}", worker.read_text())
    worker.write_text(replaced(text, ('ca = "credentials/ca.pem"', f'ca = "{own / "ca.pem"}"')))
    cluster.issue_expiring_certificate("worker1")
    with nginx(own, site) as log, running_cluster(tmp_path, made=cluster):
        cluster.apply(EVERY_SECOND)
        wait_for("some runs", lambda: cluster.json("status")["runs"]["Succeeded"] > 2)
        wait_for("renewed certificates", lambda: len(events(cluster, "worker", "certificate renewed")) > 1)
        done = cluster.json("status")["runs"]["Succeeded"]
        wait_for("more runs", lambda: cluster.json("status")["runs"]["Succeeded"] > done)
        bare = subprocess.run(
            [sys.executable, "-c", BARE, str(port), str(own / "ca.pem")], capture_output=True, text=True, check=True
        )
        assert "No required SSL certificate was sent" in bare.stdout
    assert "[error]" not in log.read_text()


BARE = """
import http.client, ssl, sys
tls = ssl.create_default_context(cafile=sys.argv[2])
there = http.client.HTTPSConnection("127.0.0.1", int(sys.argv[1]), context=tls)
there.request("POST", "/v1/poll", b"{}")
print(there.getresponse().read().decode())
"""


@pytest.mark.parametrize("action", ["return 404", "return 302 /sign-in", "deny all"])
def test_clients_fail_over_from_a_proxy_that_answers_itself(tmp_path, action):
    port, own = free_base_port(1), tmp_path / "nginx"
    own.mkdir()
    proxy = f"http://127.0.0.1:{port}"
    site = f"server {{ listen 127.0.0.1:{port}; location / {{ {action}; }} }}"
    with running_cluster(tmp_path, voters=1) as cluster, nginx(own, site):
        config = cluster.dir / "operator.toml"
        operator = tomllib.loads(config.read_text())
        token, (voter,) = (cluster.dir / operator["credential"]).read_text().strip(), operator["management_urls"]
        with fencepost.Client([proxy, voter], token) as client:
            assert client.submit("charge", namespace="shop", id="Order-42", delay=3_600).created
        with fencepost.Client(proxy, token, timeout=0.5) as client, pytest.raises(fencepost.Unavailable):
            client.job("Order-42", namespace="shop").status()
        config.write_text(config.read_text().replace(f'"{voter}"', f'"{proxy}", "{voter}"'))
        assert cluster.json("job", "show", "shop/Order-42")["state"] == "Scheduled"
        with fencepost.Client([proxy, voter], token) as client:
            assert client.job("Order-42", namespace="shop").cancel().state == "Cancelled"
