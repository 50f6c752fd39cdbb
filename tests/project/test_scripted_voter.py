"""A client may hang up on `ScriptedVoter` at any time. An exception in its thread would fail whichever test is running."""

import socket
import threading
from urllib.parse import urlsplit

from tests.support.processes import HANG_S
from tests.support.scripted_voter import ScriptedVoter, resets, sends


def connect(voter):
    return socket.create_connection(("127.0.0.1", urlsplit(voter.url).port), HANG_S)


def fetch(voter):
    with connect(voter) as client, client.makefile("rb") as response:
        client.sendall(b"GET /next HTTP/1.1\r\n\r\n")
        return response.read()


def test_the_script_continues_after_a_client_hangs_up_during_the_response():
    has_hung_up = threading.Event()

    def sends_body_late(connection):
        connection.sendall(b"head")
        assert has_hung_up.wait(HANG_S)
        while True:
            connection.sendall(b"body")

    with ScriptedVoter(sends_body_late, sends(b"second")) as voter:
        with connect(voter) as client:
            client.sendall(b"GET /first HTTP/1.1\r\n\r\n")
            assert client.recv(1) == b"h"
        has_hung_up.set()
        assert fetch(voter) == b"second"
    assert [request.line for request in voter.requests] == ["GET /first HTTP/1.1", "GET /next HTTP/1.1"]


def test_a_connection_that_is_reset_before_its_request_uses_no_responder():
    with ScriptedVoter(sends(b"first")) as voter:
        with connect(voter) as client:
            resets(client)
        assert fetch(voter) == b"first"
    assert [request.line for request in voter.requests] == ["GET /next HTTP/1.1"]
