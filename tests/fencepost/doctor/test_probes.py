"""Probes of listeners that respond, refuse or time out, and clock offsets from the `Date` header."""

import socket
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from fencepost.doctor import probes


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_known = self.headers["Authorization"] == "Bearer right"
        self.send_response(200 if is_known else 401)
        self.end_headers()
        self.wfile.write(b'{"name": "node2"}' if is_known else b"[1]")

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def port() -> Iterator[int]:
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


@pytest.mark.parametrize("off_s", [-60, 0, 90])
def test_a_probe_returns_status_body_and_clock_offset(port: int, off_s: int) -> None:
    urls = {"node2": f"http://127.0.0.1:{port}"}
    answer = probes.probe_all(urls, "/", b"right", lambda: time.time_ns() / 1e9 - off_s)["node2"]
    assert (answer.outcome, answer.status, answer.body) == ("answered", 200, {"name": "node2"})
    assert answer.ahead_s is not None
    least_s, most_s = answer.ahead_s
    assert least_s <= off_s <= most_s
    refused = probes.probe_all(urls, "/", b"wrong", lambda: 0.0)["node2"]
    assert (refused.status, refused.body) == (401, {})


def test_a_timeout_is_distinguished_from_a_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(probes, "TIMEOUT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as mute, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        urls = {
            name: f"http://127.0.0.1:{each.getsockname()[1]}" for name, each in (("mute", mute), ("closed", closed))
        }
        answers = probes.probe_all(urls, "/", b"t", lambda: 0.0)
    assert {name: answer.outcome for name, answer in answers.items()} == {"mute": "silent", "closed": "refused"}
