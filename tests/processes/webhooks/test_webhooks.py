"""A receiver gets deliveries from a real cluster, and the CLI shows their status."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, Cluster, running_cluster, wait_for
from tests.support.receiver import write_secret
from tests.support.webhook_receiver import SECRET

pytestmark = pytest.mark.processes

FILE = """
[[endpoint]]
namespace = "billing"
name = "ledger"
url = { secret = "address" }
headers = { Authorization = { secret = "token" } }
sign_with = ["key"]
timeout = "5s"

[[schedule]]
namespace = "billing"
name = "close"
every = "1h"
retry = { backoff = "100ms" }
webhook = { endpoint = "ledger", body = '{"close": "ž"}' }
"""


class Tenant(BaseHTTPRequestHandler):
    """Refuses the first request of each key, and takes the second."""

    requests: list[tuple[str, str, str, bytes]]

    def do_POST(self) -> None:
        key, body = self.headers["X-Idempotency-Key"], self.rfile.read(int(self.headers["Content-Length"]))
        seen = key in {each[0] for each in self.requests}
        self.requests.append((key, self.headers["X-Attempt"], self.path, body))
        self.send_response(204 if seen else 503)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def tenant() -> Iterator[tuple[int, list[tuple[str, str, str, bytes]]]]:
    handler = type("Fresh", (Tenant,), {"requests": []})
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1], handler.requests
        finally:
            server.shutdown()


def test_a_rejected_delivery_is_retried_with_the_same_key_and_body(
    tmp_path: Path,
) -> None:
    made = Cluster(tmp_path, voters=1)
    config = made.dir / "worker.toml"
    config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    with tenant() as (port, requests), running_cluster(tmp_path, made=made) as cluster:
        secrets = {"address": f"http://user:pw@127.0.0.1:{port}/hook?a=%2F", "token": "word", "key": SECRET}
        for name, text in secrets.items():
            write_secret(cluster.dir, name, text, "billing")
        cluster.apply(FILE)
        run_id = next(
            word
            for word in cluster.cli("trigger", "billing/close").stdout.split()
            if word.count("-") == 4  # a UUID
        )
        wait_for("its delivery", lambda: len(requests) == 2)
        wait_for("its end", lambda: cluster.json("show", run_id)["state"] == "Succeeded")
        (one, two) = requests
        assert one[0] == two[0]
        assert (one[1:], two[1:]) == tuple((n, "/hook?a=%2F", '{"close": "ž"}'.encode()) for n in ("1", "2"))
        attempts = cluster.json("show", run_id)["attempts"]
        assert [(each["state"], each["reason"], each["http_status"]) for each in attempts] == [
            ("Failed", "http", 503),
            ("Succeeded", None, 204),
        ]
        (endpoint,) = cluster.json("endpoints")
        assert (endpoint["state"], endpoint["failures"], endpoint["under_way"], endpoint["waiting"]) == (
            "well",
            0,
            0,
            0,
        )
        assert cluster.cli("endpoint", "delete", "billing/ledger").returncode == 1, "a schedule sends to it"
        with tenant() as (mine, copies), listening(cluster, f"http://127.0.0.1:{mine}/copy?") as listener:
            cluster.cli("trigger", "billing/close")
            wait_for("its delivery", lambda: len(requests) == 4)
            wait_for("its copy", lambda: copies)
            assert copies == [(requests[2][0], "1", "/copy?", '{"close": "ž"}'.encode())]
            assert listener.stdout is not None
            assert listener.stdout.readline().endswith("billing/close  503 Service Unavailable\n")


@contextmanager
def listening(cluster: Cluster, url: str) -> Iterator[subprocess.Popen[str]]:
    """Run `fencepost webhook listen` until the end of a test, once it listens."""
    words = [*FENCEPOST, "webhook", "listen", "--forward-to", url, "--config", str(cluster.dir / "operator.toml")]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True, env=ENVIRON, cwd=cluster.folder) as process:
        try:
            assert process.stdout is not None
            assert "whsec_" in process.stdout.readline()
            yield process
        finally:
            process.terminate()  # whoever runs the tests in the background has SIGINT ignored
