"""Stops three voters and a worker of any release while they are busy, and lists the work that they acknowledged."""

import json
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import closing, contextmanager
from pathlib import Path

from tests.support.processes import ENVIRON, HANG_S, wait_for

LOAD = Path(__file__).with_name("busy_load.py")
MIN_ACKNOWLEDGED = 40
TASKS = """
import fencepost

@fencepost.task("busy.charge")
def charge(run):
    with open("effects", "a") as file:
        print(getattr(run, "job_id", None) or run.id, file=file)
"""
SCHEDULES = """
[[schedule]]
namespace = "busy"
name = "pay"
cron = "0 0 29 2 *"
overlap = "allow"
command.argv = ["sh", "-c", "echo $FENCEPOST_RUN_ID >> effects"]

[[schedule]]
namespace = "busy"
name = "tick"
every = "1s"
overlap = "allow"
command.argv = ["sh", "-c", "echo tick@$FENCEPOST_SCHEDULED_FOR >> effects"]
"""


def effects(folder):
    """Return how often each job or run had its effect, by its ID. `busy/tick` is counted by its scheduled times."""
    path = folder / "effects"
    return Counter(path.read_text().split() if path.exists() else ())


def run_cli(cluster, build, *words):
    done = cluster.call(*words, program=build)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@contextmanager
def running_build(cluster, build, tasks=TASKS):
    """Run the voters and the worker of a build, and kill those that are left on exit."""

    def has_worker():
        done = cluster.call("status", "--json", program=build)
        return done.returncode == 0 and json.loads(done.stdout)["workers"]

    (cluster.folder / "busy.py").write_text(tasks)
    try:
        cluster.start(*cluster.voters, program=build)
        cluster.start("worker", program=build, options=["--tasks", "busy"])
        wait_for("the worker", has_worker)
        yield
    finally:
        cluster.kill(*cluster.processes)


def stop_under_load(cluster, build, stop):
    """Load a running cluster, and `kill` or `terminate` its processes. Return the IDs that it acknowledged."""
    (cluster.folder / "busy.toml").write_text(SCHEDULES)
    run_cli(cluster, build, "apply", "-f", "busy.toml")
    output = cluster.folder / "acknowledged"
    command = [sys.executable, "-P", LOAD, cluster.dir / "operator.toml"]

    def is_busy():
        assert load.poll() is None, "the load has failed"
        has_ticked = any(each.startswith("tick@") for each in effects(cluster.folder))
        return has_ticked and len(output.read_text().split()) >= MIN_ACKNOWLEDGED

    with (
        output.open("w") as file,
        subprocess.Popen(command, stdout=file, env={**ENVIRON, "PYTHONPATH": str(build)}) as load,
    ):
        try:
            wait_for("the load", is_busy)
            {"kill": _kill, "terminate": _terminate}[stop](cluster)
        finally:
            load.kill()
    wait_for("the last commands to exit", lambda: not _has_processes(cluster.folder))
    return output.read_text().split()


def _kill(cluster):
    cluster.kill(*cluster.processes)


def _terminate(cluster):
    """Stop the worker first, because it needs a voter to accept its last reports."""
    for names in (["worker"], cluster.voters):
        for name in names:
            cluster.processes[name].send_signal(signal.SIGTERM)
        for name in names:
            assert cluster.processes[name].wait(HANG_S) == 0, cluster.log(name).read_text()[-3000:]
            del cluster.processes[name]


def _has_processes(folder):
    """Return whether any process, such as a keeper that outlives its worker, runs in a folder."""
    for link in Path("/proc").glob("[0-9]*/cwd"):
        try:
            if link.readlink().is_relative_to(folder):
                return True
        except OSError:
            continue  # it has exited, or belongs to another user
    return False


def unapplied_entries(data_dir):
    """Return the entries of a stopped voter's log that its checkpoint lacks."""
    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copytree(data_dir, Path(scratch, "copy"))  # opening a database would merge its WAL
        with closing(sqlite3.connect(copy / "checkpoint.db")) as db:
            (applied,) = db.execute("SELECT applied_index FROM cluster_applied").fetchone()
        with closing(sqlite3.connect(copy / "raft.db")) as db:
            return [entry for (entry,) in db.execute("SELECT command FROM log WHERE idx > ?", (applied,))]
