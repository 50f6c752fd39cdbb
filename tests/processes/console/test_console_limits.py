"""A real console stays within its limit on open files."""

import socket
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest

from tests.support.processes import HANG_S, Cluster, events, wait_for
from tests.support.raw_http import request_bytes

pytestmark = pytest.mark.processes
OPEN_FILES = 320


def test_more_idle_connections_than_open_files_do_not_lock_out_a_caller(tmp_path):
    cluster = Cluster(tmp_path, voters=1)
    cluster.program = ["sh", "-c", f'ulimit -n {OPEN_FILES} && exec "$@"', "sh", *cluster.program]
    with ExitStack() as stack:
        stack.callback(cluster.stop)
        cluster.start("console")
        (serving,) = wait_for("the console", lambda: events(cluster, "console", "serving"))
        address = ("127.0.0.1", urlsplit(serving["address"]).port)
        *_, caller = [stack.enter_context(socket.create_connection(address, HANG_S)) for _ in range(OPEN_FILES + 1)]
        caller.sendall(request_bytes("GET", "/v1/status"))
        assert caller.recv(4_096).startswith(b"HTTP/1.1 403 ")
    assert "Too many open files" not in cluster.log("console").read_text()
