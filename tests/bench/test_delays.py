"""The added delays reach real processes. Only lower bounds are asserted, which a busy machine cannot break."""

import shutil
import socket
import subprocess
import sys
import time
from contextlib import suppress

import pytest

from bench.support.delays import DIRECT_OFFSET, Condition, Delays
from bench.support.processes import ENVIRON, Failed, Processes, free_base_port

pytestmark = [pytest.mark.host, pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")]

SYNC_ON_TWO_THREADS = """
import os, threading, time
file, began = os.open("data", os.O_WRONLY | os.O_CREAT), time.monotonic()
os.fsync(file)
thread = threading.Thread(target=os.fdatasync, args=[file])
thread.start()
thread.join()
print(time.monotonic() - began)
"""


def test_syncs_are_delayed_and_counted_by_thread(tmp_path):
    delays = Delays(tmp_path)
    environ = ENVIRON | delays.environ_of("worker")
    with delays.applied(Condition(200, 0)):
        elapsed_s = subprocess.check_output([sys.executable, "-c", SYNC_ON_TWO_THREADS], env=environ, cwd=tmp_path)
    disk = delays.disks["worker"]
    assert (disk.syncs, disk.main_thread_syncs, disk.delay_ns) == (2, 1, 0)
    assert float(elapsed_s) >= 0.4


def test_the_proxy_adds_the_round_trip_and_forwards_a_close(tmp_path):
    delays, processes, port = Delays(tmp_path), Processes(tmp_path), free_base_port((0, DIRECT_OFFSET))

    def connect():
        with suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port), 60)
        return None

    with socket.create_server(("127.0.0.1", port + DIRECT_OFFSET)) as listener:
        processes.start("proxy", delays.proxy_argv([port]))
        try:
            with processes.wait_for("the proxy", connect) as client, delays.applied(Condition(0, 200)):
                with listener.accept()[0] as server:
                    sent_s = time.monotonic()
                    client.sendall(b"?")
                    server.sendall(server.recv(1))
                assert client.recv(1) == b"?"
                assert time.monotonic() - sent_s >= 0.2
                assert client.recv(1) == b""
        finally:
            processes.stop()


def test_a_folder_that_cannot_be_preloaded_is_refused(tmp_path):
    with pytest.raises(Failed, match="without spaces"):
        Delays(tmp_path / "this checkout")
