"""Outgoing connections trust a private CA without key usage, verify it, and know that a failed handshake sent nothing."""

import asyncio
import socket
import ssl
import subprocess
import threading
from contextlib import asynccontextmanager, closing, suppress
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

import fencepost
from fencepost.commands import webhook as webhook_command
from fencepost.tls.system_trust import system_context
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import Refused, TemporarilyRefused
from fencepost.worker.engine.http.remote import RemoteEngine
from fencepost.worker.engine.http.webhook_request import build_request
from fencepost.worker.engine.secret_files import SecretFiles
from tests.support.commands import HostClock
from tests.support.receiver import LOOPBACK, delivery_claim, run_delivery, submit_delivery, webhook_engine, write_secret
from tests.support.remote_engines import remote_claim

PROBLEM = b'{"title": "Forbidden", "detail": "No", "certainty": "not_done"}'
RUN_ID = "01900000-0000-7000-8000-000000000000"


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")

    def create(name, options):
        command = f"openssl req -config /dev/null -x509 -newkey ed25519 -nodes -subj /CN={name} {options}"
        subprocess.run(
            [*command.split(), "-keyout", f"{name}.key", "-out", name], cwd=folder, check=True, capture_output=True
        )

    create("ca", "-addext basicConstraints=critical,CA:TRUE")
    create("valid", "-CA ca -CAkey ca.key -addext subjectAltName=IP:127.0.0.1")
    create("other-name", "-CA ca -CAkey ca.key -addext subjectAltName=DNS:other.example")
    create("other-issuer", "-addext subjectAltName=IP:127.0.0.1")
    return folder


@pytest.fixture
def serve(certificates, monkeypatch):
    """Trust the CA, and return a factory of HTTPS servers. Each yields its URL and the requests that it has read."""
    monkeypatch.setenv("SSL_CERT_FILE", str(certificates / "ca"))
    system_context.cache_clear()

    @asynccontextmanager
    async def server(certificate, verify_mode=ssl.CERT_NONE):
        received = []

        class Handler(BaseHTTPRequestHandler):
            def setup(self):
                self.request = tls.wrap_socket(self.request, server_side=True)
                super().setup()

            def do_POST(self):
                received.append(self.rfile.read(int(self.headers.get("Content-Length", 0))))
                self.wfile.write(
                    b"HTTP/1.1 403 Forbidden\r\nContent-Length: %d\r\nContent-Type: application/problem+json\r\n\r\n%s"
                    % (len(PROBLEM), PROBLEM)
                )
                self.request.close()

            do_GET = do_PUT = do_POST  # noqa: N815 -- named by the base class

        def accept(connection, address):
            with (
                connection.dup() as kept
            ):  # closing with unread data would reset the connection before an alert is read
                with suppress(OSError):
                    Handler(connection, address, http)
                with suppress(OSError):
                    kept.shutdown(socket.SHUT_WR)
                    while kept.recv(4096):
                        pass

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificates / certificate, certificates / f"{certificate}.key")
        tls.verify_mode = verify_mode
        with HTTPServer(("127.0.0.1", 0), Handler) as http:
            http.process_request = accept
            threading.Thread(target=http.serve_forever, args=(0.01,), daemon=True).start()
            try:
                yield f"https://127.0.0.1:{http.server_port}", received
            finally:
                await asyncio.to_thread(http.shutdown)  # the loop must run, to close the client's side

    yield server
    system_context.cache_clear()


async def send_webhook(url, folder):
    async with webhook_engine(folder) as engine:
        return await run_delivery(engine, delivery_claim(url))


async def submit_remote_job(url, folder):
    write_secret(folder, "engine", "Bearer token")
    async with RemoteEngine(SecretFiles(folder / "secrets"), networks=LOOPBACK, clock=HostClock()) as engine:
        await engine.submit(LaunchCapability("r1", 1, 7, mint=MINT), remote_claim(url))


async def forward_webhook(url, folder):
    webhook_command._send(build_request(delivery_claim(url), SecretFiles(folder), now_ms=0))


@pytest.mark.parametrize("certificate", ["valid", "other-name", "other-issuer"])
@pytest.mark.parametrize("send", [send_webhook, submit_remote_job, forward_webhook])
async def test_only_a_verified_server_receives_a_request(serve, tmp_path, send, certificate):
    async with serve(certificate) as (url, received):
        with suppress(Refused, TemporarilyRefused):
            await send(url, tmp_path)
    assert bool(received) is (certificate == "valid")


async def test_the_clients_trust_the_ca(serve):
    async with serve("valid") as (url, received):
        with fencepost.Client([url], token="t" * 40) as client, pytest.raises(fencepost.Refused):
            client.cancel(RUN_ID)
        async with fencepost.AsyncClient([url], token="t" * 40) as client:
            with pytest.raises(fencepost.Refused):
                await client.cancel(RUN_ID)
    assert len(received) >= 2


async def test_strict_verification_rejects_this_ca(serve):
    async with serve("valid") as (url, _):
        with (
            closing(HTTPSConnection(url.removeprefix("https://"))) as connection,
            pytest.raises(ssl.SSLCertVerificationError),
        ):
            connection.connect()


@pytest.mark.parametrize(
    ("certificate", "verify_mode"),
    [("other-name", ssl.CERT_NONE), ("other-issuer", ssl.CERT_NONE), ("valid", ssl.CERT_REQUIRED)],
)
async def test_a_failed_handshake_sent_nothing(serve, tmp_path, certificate, verify_mode):
    async with serve(certificate, verify_mode) as (url, received):
        assert (await send_webhook(url, tmp_path)).reason == "no_connection"
        with pytest.raises(TemporarilyRefused):
            await submit_remote_job(url, tmp_path)
    assert received == []


async def test_a_handshake_that_times_out_sent_nothing(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        claim = delivery_claim(f"https://127.0.0.1:{silent.getsockname()[1]}", timeout_ms=50)
        async with webhook_engine(tmp_path) as engine:
            assert (await run_delivery(engine, claim)).reason == "no_connection"


async def test_a_webhook_that_is_stopped_during_its_handshake_never_started(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        async with webhook_engine(tmp_path) as engine:
            delivery = await submit_delivery(engine, delivery_claim(f"https://127.0.0.1:{silent.getsockname()[1]}"))
            observing = asyncio.ensure_future(delivery.observe())
            connection, _ = await asyncio.get_running_loop().sock_accept(silent)
            with connection:
                delivery.stop()
                assert (await observing).result == "not_started"
