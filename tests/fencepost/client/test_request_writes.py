"""The socket of a blocking request, under the real `http.client`."""

import socket

import pytest

from fencepost.client.blocking_http import HttpTransport, new_connection
from fencepost.client.messages import Request, ResponseLost
from fencepost.failover.selector import VoterSelector

URL = "http://127.0.0.1:1"
BODY = b'{"id":"order-1"}'


class RecordingSocket:
    """Records each write, and accepts at most `limit` bytes of it."""

    def __init__(self, sock, limit):
        self._sock, self._limit, self.writes = sock, limit, []

    def send(self, data):
        self.writes.append(bytes(data[: self._limit]))
        return self._sock.send(self.writes[-1])

    def __getattr__(self, name):
        return getattr(self._sock, name)


def post(*, write_limit=None, is_broken=False):
    """Send one request over a socket pair, and return its writes."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
        if is_broken:
            theirs.close()
        connection = new_connection(URL, None, 60)
        connection.sock = RecordingSocket(ours, write_limit)
        transport = HttpTransport(VoterSelector([URL], lambda: 0.0), b"token", None)
        request = Request(URL, "POST", "/v1/jobs", {}, BODY)
        assert transport.exchange(connection, request, transport.watch(request)).body == b"{}"
        return connection.sock.writes


def test_headers_and_body_are_sent_in_one_write():
    (written,) = post()
    assert written.startswith(b"POST /v1/jobs HTTP/1.1\r\n")
    assert written.endswith(b"\r\n\r\n" + BODY)


def test_partial_writes_send_each_byte_once():
    assert [b"".join(post(write_limit=20))] == post()


def test_a_failed_write_counts_as_possibly_sent():
    with pytest.raises(ResponseLost, match="BrokenPipeError"):
        post(is_broken=True)
