"""`fencepost up` copies an application's logs to standard error, whatever becomes of their reader."""

import os
import signal
import subprocess

import pytest

import fencepost
from tests.support.one_machine import child_pids, fencepost_on_reserved_ports, visit_console
from tests.support.processes import ENVIRON, HANG_S, wait_for

pytestmark = pytest.mark.processes

JOBS = """
import logging
import fencepost

logging.basicConfig(level="INFO")

@fencepost.task("greet")
def greet():
    print("printed by a task")
    logging.getLogger("shop").info("logged by a task")

@fencepost.task("flood")
def flood():
    for _ in range(9 * 1024):
        print("x" * 1023)
"""


@pytest.fixture
def up(tmp_path):
    """Both streams share one reader, as under systemd."""
    (tmp_path / "jobs.py").write_text(JOBS)
    argv = [*fencepost_on_reserved_ports(), "up", "--tasks", "jobs"]
    with subprocess.Popen(argv, cwd=tmp_path, env=ENVIRON, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        os.set_blocking(process.stdout.fileno(), False)
        yield process
        process.kill()
    wait_for("its children to exit", lambda: not child_pids(tmp_path / ".fencepost"))


def read_until(process, text):
    output = bytearray()

    def has_arrived():
        output.extend(process.stdout.read() or b"")
        return text in output

    wait_for(repr(text), has_arrived)
    return output


def crash_console(folder):
    visit_console(folder)
    pid = wait_for("the console", lambda: child_pids(folder).get("console"))
    os.kill(pid, signal.SIGKILL)
    wait_for("another console", lambda: child_pids(folder).get("console", pid) != pid)


def test_logs_reach_the_reader_and_work_continues_when_it_blocks_or_exits(up, tmp_path):
    folder = tmp_path / ".fencepost"
    log = folder / "worker.log"
    read_until(up, b"console: ")
    voter = child_pids(folder)["node1"]
    with fencepost.Client.from_config(folder / "operator.toml") as client:
        client.submit("greet", namespace="shop", id="greet")
        assert b"printed by a task\n" in read_until(up, b"INFO:shop:logged by a task\n")
        assert "logged by a task" in log.read_text()

        def flood(job_id):
            assert client.submit("flood", namespace="shop", id=job_id).wait(HANG_S).state == "Succeeded"
            wait_for("the rotation", lambda: log.stat().st_size <= 8 << 20)

        flood("blocked")
        for _ in range(2):  # `up` prints a line after the first restart, which must not hold up the second
            crash_console(folder)
        up.stdout.close()
        flood("closed")
    assert child_pids(folder)["node1"] == voter
    up.terminate()
    assert up.wait(HANG_S) == 0
