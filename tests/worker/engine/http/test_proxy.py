"""Outbound requests through a real proxy (tinyproxy). The proxy and every destination are on loopback."""

import asyncio
import socket
import ssl
import subprocess
from contextlib import asynccontextmanager

import pytest

from fencepost.config.files import load_worker
from fencepost.errors import InputError
from fencepost.tls.system_trust import system_context
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import TemporarilyRefused
from fencepost.worker.engine.http.proxy import Proxy, host_matches
from fencepost.worker.engine.http.remote import RemoteEngine
from fencepost.worker.engine.http.webhook import WebhookEngine
from fencepost.worker.engine.secret_files import SecretFiles
from tests.support.commands import HostClock
from tests.support.processes import Cluster, running_cluster
from tests.support.receiver import LOOPBACK, Receiver, delivery_claim, receiver, run_delivery, write_secret
from tests.support.remote_engines import remote_claim

WORKER = """name = "w"
pools = ["default"]
slots = 1
data_dir = "data"
admission_urls = ["http://127.0.0.1:1"]
credential = "secrets/demo/token"
[proxy]
credential = "secrets/demo/proxy"
"""


def settings(folder, table, credential="worker:hunter2"):
    write_secret(folder, "token", "t" * 40)
    write_secret(folder, "proxy", credential)
    (folder / "worker.toml").write_text(WORKER + table)
    return load_worker(folder / "worker.toml").proxy


@pytest.fixture
def tinyproxy(tmp_path):
    """Yield the `url` line for a proxy that requires a password. Its outgoing connections come from 127.0.0.2."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    config = tmp_path / "tinyproxy.conf"
    config.write_text(f"Port {port}\nListen 127.0.0.1\nBind 127.0.0.2\nTimeout 30\nBasicAuth worker hunter2\n")
    with subprocess.Popen(["tinyproxy", "-d", "-c", config], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("Accepting connections" in line for line in process.stdout)
            yield f'url = "http://127.0.0.1:{port}"\n'
        finally:
            process.kill()


@pytest.fixture
def destination(tmp_path, monkeypatch):
    """Return a factory of servers. Only the worker can resolve *.localhost, and only the proxy `localhost`."""
    pem = tmp_path / "server.pem"
    make = (
        "openssl req -x509 -newkey ed25519 -nodes -subj /CN=app -addext subjectAltName=DNS:app.localhost,DNS:localhost"
    )
    subprocess.run([*make.split(), "-keyout", f"{pem}.key", "-out", pem], check=True, capture_output=True)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pem, f"{pem}.key")
    monkeypatch.setenv("SSL_CERT_FILE", str(pem))
    system_context.cache_clear()

    def resolve(host, port, *_):
        if host == "localhost":
            raise socket.gaierror
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port))]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)

    @asynccontextmanager
    async def serve(origin):
        server, peers = Receiver(), []

        async def accept(reader, writer):
            peers.append(writer.get_extra_info("peername")[0])
            await server.serve(reader, writer)

        context = tls if origin.startswith("https") else None
        async with await asyncio.start_server(accept, "127.0.0.1", 0, ssl=context) as listener:
            server.port = listener.sockets[0].getsockname()[1]
            yield server, peers
        for transport in list(asyncio.get_running_loop()._transports.values()):
            transport.abort()  # a TLS shutdown through the proxy could outlast the loop
        await asyncio.sleep(0)

    yield serve
    system_context.cache_clear()


async def deliver(folder, proxy, url, networks):
    async with WebhookEngine(SecretFiles(folder), networks=networks, clock=HostClock(), proxy=proxy) as engine:
        return await run_delivery(engine, delivery_claim(url))


@pytest.mark.host
@pytest.mark.parametrize(
    ("origin", "table", "networks"),
    [
        ("https://app.localhost", "", LOOPBACK),
        ("http://127.0.0.1", "", LOOPBACK),
        ("https://localhost", 'hosts = ["localhost"]', ()),
        ("http://localhost", 'hosts = ["localhost"]', ()),
        ("http://app.localhost", 'bypass = ["*.localhost"]', LOOPBACK),
    ],
)
async def test_allowed_destinations_are_reached(tmp_path, tinyproxy, destination, origin, table, networks):
    async with destination(origin) as (server, peers):
        url = f"{origin}:{server.port}/a%2Fb?c=%20"
        outcome = await deliver(tmp_path, settings(tmp_path, tinyproxy + table), url, networks)
    assert outcome.succeeded, outcome
    assert peers == ["127.0.0.1" if "bypass" in table else "127.0.0.2"]
    (request,) = server.received
    assert (request.line.split()[1], request["Host"], request.body) == ("/a%2Fb?c=%20", url.split("/")[2], b"{}")
    assert not {"authorization", "proxy-authorization"} & set(request.names())


@pytest.mark.host
@pytest.mark.parametrize(
    ("origin", "networks", "error"),
    [
        ("https://app.localhost", (), "`networks`"),
        ("http://127.0.0.1", (), "`networks`"),
        ("http://direct.localhost", (), "`networks`"),
        ("http://app.localhost", LOOPBACK, "use https"),
        ("https://localhost", LOOPBACK, "DNS lookup failed"),
        ("https://other.localhost", LOOPBACK, "certificate"),
    ],
)
async def test_a_proxy_does_not_weaken_destination_checks(tmp_path, tinyproxy, destination, origin, networks, error):
    proxy = settings(tmp_path, f'{tinyproxy}bypass = ["direct.localhost"]')
    async with destination(origin) as (server, _):
        outcome = await deliver(tmp_path, proxy, f"{origin}:{server.port}", networks)
    assert error in outcome.tail
    assert server.received == []


@pytest.mark.host
async def test_a_rejected_tunnel_proves_that_a_remote_job_was_not_submitted(tmp_path, tinyproxy, destination):
    proxy, secrets = settings(tmp_path, tinyproxy, "worker:wrong"), SecretFiles(tmp_path / "secrets")
    write_secret(tmp_path, "engine", "Bearer token")
    async with (
        destination("https") as (server, _),
        RemoteEngine(secrets, networks=LOOPBACK, clock=HostClock(), proxy=proxy) as engine,
    ):
        with pytest.raises(TemporarilyRefused, match=r"proxy rejected CONNECT with HTTP 40[17]"):
            await engine.submit(
                LaunchCapability("r1", 1, 7, mint=MINT), remote_claim(f"https://app.localhost:{server.port}")
            )


@pytest.mark.parametrize(
    ("table", "credential", "error"),
    [
        ('url = "socks5://localhost"', "a:hunter2", "proxy.url"),
        ('url = "http://a:hunter2@localhost"', "a:b", "proxy.credential"),
        ('url = "http://localhost"', "hunter2", "USER:PASSWORD"),
        ('url = "http://localhost"\nhosts = ["*"]', "a:b", "invalid host name"),
        ('url = "http://localhost"\nhosts = ["*.0.1"]', "a:b", "invalid host name"),
    ],
)
def test_invalid_settings_are_rejected_without_revealing_the_password(tmp_path, table, credential, error):
    with pytest.raises(InputError, match=error) as raised:
        settings(tmp_path, table, credential)
    assert "hunter2" not in str(raised.value)


def test_a_wildcard_matches_whole_labels():
    hosts = ["A.example.com.", "a.b.example.com", "example.com", "badexample.com", "a.example.com.test"]
    assert [host for host in hosts if host_matches(host, ["*.example.com"])] == hosts[:2]


@pytest.mark.host
@pytest.mark.processes
async def test_a_real_worker_sends_a_get_webhook_through_the_proxy(tmp_path, tinyproxy, destination):
    cluster = Cluster(tmp_path, voters=1)
    write_secret(cluster.dir, "proxy", "worker:hunter2 \r\n")
    config = cluster.dir / "worker.toml"
    config.write_text(
        f'{config.read_text()}\n[proxy]\n{tinyproxy}credential = "secrets/demo/proxy"\nhosts = ["localhost"]'
    )
    async with destination("http") as (server, peers):
        with running_cluster(tmp_path, made=cluster):
            cluster.apply(
                f'[[endpoint]]\nnamespace = "a"\nname = "app"\nurl = "http://localhost:{server.port}/cron"\n'
                'sign_with = []\n[[schedule]]\nnamespace = "a"\nname = "get"\nevery = "365d"\n'
                'webhook = { endpoint = "app", method = "GET" }'
            )
            done = await asyncio.to_thread(cluster.call, "trigger", "a/get", "--wait")
            assert done.returncode == 0, done.stderr
            assert 'method = "GET"' in cluster.cli("show", "a/get").stdout
    assert (peers, server.received[0].line.split()[:2]) == (["127.0.0.2"], ["GET", "/cron"])


@pytest.mark.parametrize(("status", "reason"), [(403, "not_started"), (407, "not_started"), (502, "no_connection")])
async def test_a_proxy_that_rejects_the_worker_is_not_the_receivers_failure(tmp_path, status, reason):
    async with receiver(b"HTTP/1.1 %d No\r\nContent-Length: 0\r\n\r\n" % status) as at:
        outcome = await deliver(tmp_path, Proxy(at.url), f"https://127.0.0.1:{at.port}", LOOPBACK)
    assert outcome.reason == reason


async def test_an_unreachable_proxy_is_not_the_receivers_failure(tmp_path):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert (await deliver(tmp_path, Proxy(url), url, LOOPBACK)).reason == "not_started"
        assert (await deliver(tmp_path, None, url, LOOPBACK)).reason == "no_connection"
