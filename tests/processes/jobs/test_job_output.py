"""Masking, shipping and reading job output on a real cluster."""

import json
import os
import pty
import subprocess

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, Cluster, wait_for
from tests.support.receiver import write_secret

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]

SCHEDULE = r"""
[[schedule]]
namespace = "test"
name = "leak"
every = "365d"
command.argv = ["sh", "-c", 'printf "\033]0;title\007\377"; echo "bad password $PW" >&2; exit 2']
command.env = { PW = { secret = "db" } }
"""


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path, voters=1)
    for name, line in (("worker", "log_output = true"), ("node1", 'log_url = "https://logs.test/{run_id}"')):
        path = made.dir / f"{name}.toml"
        path.write_text(f"{line}\n{path.read_text()}")
    write_secret(made.dir, "db", "hunter2", namespace="test")
    try:
        made.start_voters()
        made.apply(SCHEDULE)
        yield made
    finally:
        made.stop()


def run_to_failure(cluster):
    assert cluster.cli("trigger", "test/leak").returncode == 0
    (run,) = wait_for("the failure", lambda: [each for each in cluster.runs() if each["state"] == "Failed"])
    return run["run_id"]


def test_output_is_masked_shipped_escaped_and_outlives_its_worker(cluster):
    cluster.start("worker")
    run_id = run_to_failure(cluster)
    wait_for("the shipped result", lambda: b"job_finished" in cluster.log("worker").read_bytes())
    (line,) = [
        each
        for each in map(json.loads, cluster.log("worker").read_bytes().splitlines())
        if each.get("stream") == "stderr"
    ]
    assert (line["schedule"], line["run_id"], line["message"]) == ("leak", run_id, "bad password [hidden]")

    logs = [*FENCEPOST, "logs", run_id, "--config", cluster.dir / "operator.toml"]
    piped = subprocess.run(logs, env=ENVIRON, capture_output=True, check=True)
    assert piped.stdout == b"\x1b]0;title\x07\xff"
    assert f"https://logs.test/{run_id}".encode() in piped.stderr
    screen, terminal = pty.openpty()
    subprocess.run(logs, env=ENVIRON, stdout=terminal, check=True)
    assert os.read(screen, 100).startswith(rb"\x1b]0;title\x07")
    os.close(screen)
    os.close(terminal)

    cluster.kill("worker")
    gone = cluster.cli("logs", run_id)
    assert (gone.returncode, gone.stdout) == (1, "")
    assert "bad password [hidden]" in gone.stderr
    assert f"https://logs.test/{run_id}" in gone.stderr
    assert [each.name for each in cluster.folder.rglob("*") if each.is_file() and b"hunter2" in each.read_bytes()] == [
        "db"
    ]


def test_jobs_run_and_the_worker_stops_while_its_log_is_full(cluster):
    reader, writer = os.pipe2(os.O_NONBLOCK)
    os.write(writer, bytes(1 << 21))
    os.set_blocking(writer, True)
    command = [*FENCEPOST, "worker", "--config", cluster.dir / "worker.toml"]
    cluster.processes["worker"] = worker = subprocess.Popen(command, env=ENVIRON, stderr=writer, start_new_session=True)
    run_to_failure(cluster)
    worker.terminate()
    assert worker.wait(60) == 0
    del cluster.processes["worker"]
    os.close(reader)
    os.close(writer)
    cluster.start("worker")
    wait_for("the backlog", lambda: b"job_finished" in cluster.log("worker").read_bytes())
