"""Real voters renew an expired worker certificate only for its key and a valid token."""

import http.client
import json
import signal
import ssl
import subprocess
from contextlib import closing, suppress

import pytest

from fencepost.tls.authority import Authority, new_key_and_csr, parse_certificates, prove_holder
from tests.support.certificates import YEAR_MS, ClusterCA, now_ms
from tests.support.processes import STABLE_OWNER, Cluster, events, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

pytestmark = pytest.mark.processes


def issued_years_ago(cluster, name, years=3, role="worker"):
    folder = cluster.dir / "credentials"
    authority = Authority((folder / "ca.pem").read_bytes(), (folder / "ca.key").read_bytes())
    key, request = new_key_and_csr()
    return authority.issue(request, name=name, role=role, now_ms=now_ms() - years * YEAR_MS) + key


def post(cluster, token, body, path="/v1/certificate"):
    context = ssl.create_default_context(cafile=cluster.dir / "credentials" / "ca.pem")
    with closing(http.client.HTTPSConnection("127.0.0.1", cluster.base + 101, timeout=20, context=context)) as wire:
        wire.request("POST", path, body, {"Authorization": f"Bearer {token}"})
        return wire.getresponse().status


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("expired")
    with running_cluster(folder, workers=0, made=Cluster(folder, 1, tls=True).set_timing(**STABLE_OWNER)) as running:
        yield running


def test_a_worker_starts_from_an_old_copy_of_its_directory(cluster):
    path = cluster.dir / "credentials" / "worker1.pem"
    path.write_bytes(issued_years_ago(cluster, "worker1"))
    cluster.start("worker")
    cluster.apply(command_schedule("once", RECORD_LAUNCH, every="365d"))
    assert cluster.cli("trigger", "test/once").returncode == 0
    wait_for("its launch", lambda: launches(cluster.folder, "once"))
    assert parse_certificates(path.read_bytes())[0].ends_ms > now_ms() + YEAR_MS // 2
    assert "worker_certificate" not in json.dumps(cluster.json("status")["conditions"])
    assert events(cluster, "node1", "client protocol error") == []


def test_renewal_needs_the_old_key_and_a_token_that_is_not_revoked(cluster):
    invitation = cluster.cli("worker", "add", "web3").stdout
    joined = [*cluster.program, "join", str(cluster.folder / "web3")]
    subprocess.run(joined, input=invitation, text=True, check=True, capture_output=True)
    token = (cluster.folder / "web3" / "credentials" / "web3.token").read_text().strip()
    _, request = new_key_and_csr()
    old = issued_years_ago(cluster, "web3")
    proved, certificate = prove_holder(request, old), old.partition(b"-----BEGIN PRIVATE")[0]
    refused = {
        "a token alone": request,
        "the certificate alone": request + certificate,
        "another key": prove_holder(request, certificate + new_key_and_csr()[0]),
        "the proof of another request": proved.replace(request, new_key_and_csr()[1]),
        "another worker's certificate": prove_holder(request, issued_years_ago(cluster, "worker1")),
        "a voter's certificate": prove_holder(request, issued_years_ago(cluster, "web3", role="voter")),
        "another cluster's certificate": prove_holder(request, ClusterCA().issue_pem("web3", "worker")),
        "a truncated proof": proved[:-40],
        "no request": proved.removeprefix(request),
    }
    assert {case: post(cluster, token, body) for case, body in refused.items()} == dict.fromkeys(refused, 403)
    assert (post(cluster, token, proved), post(cluster, token, proved, "/v1/poll")) == (200, 403)
    assert cluster.cli("credential", "revoke", "web3", "--yes").returncode == 0
    wait_for("the revocation", lambda: post(cluster, token, proved) == 401)


@pytest.mark.parametrize("by_signal", [True, False])
def test_the_console_serves_a_renewed_certificate_without_a_restart(cluster, by_signal):
    issuer, path, config = ClusterCA(), cluster.dir / "console.pem", cluster.dir / "console.toml"
    path.write_bytes(issuer.issue_pem("first"))
    if "\ntls =" not in config.read_text():
        config.write_text(config.read_text() + 'tls = { certificate = "console.pem", key = "console.pem" }\n')

    def served_name():
        with suppress(ConnectionError):
            pem = ssl.get_server_certificate(("127.0.0.1", cluster.base + 401), timeout=20)
            return parse_certificates(pem.encode())[0].name

    def replace_and_wait(content, event):
        seen = len(events(cluster, "console", event))
        path.write_bytes(content)
        if by_signal:
            cluster.processes["console"].send_signal(signal.SIGHUP)
        wait_for(event, lambda: len(events(cluster, "console", event)) > seen)

    cluster.start("console")
    try:
        assert wait_for("the console", served_name) == "first"
        renewed = issuer.issue_pem("second")
        replace_and_wait(renewed.partition(b"-----BEGIN PRIVATE")[0] + new_key_and_csr()[0], "certificate not reloaded")
        assert served_name() == "first"
        replace_and_wait(renewed, "certificate reloaded")
        assert served_name() == "second"
    finally:
        cluster.kill("console")
