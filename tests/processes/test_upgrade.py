"""Upgrade a real cluster of the previous release under load, and roll it back, as docs/operate/upgrade.md describes."""

import json
import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from fencepost import Client
from fencepost.runner.checkpoint.ops import VERSION
from tests.support.debian_python import DEBIAN_PYTHON, OnDebiansPython
from tests.support.processes import ENVIRON, HANG_S, ROOT, Cluster, events, running_cluster, wait_for
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS, release_build, run_python
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches, timestamps_between
from tests.upgrades.replay import rows_of

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]

CLIENT, TASKS = (ROOT / "tests" / "upgrades" / name for name in ("shop_client.py", "shop_tasks.py"))
PAGE = (ROOT / "docs" / "operate" / "upgrade.md").read_text()
ATTESTATION = ("--attester", "operator", "--statement", "Nothing is running", "--evidence", "checked on the host")

# Runs accumulate while the only worker restarts. At the default `max_concurrent`, they are skipped after 10 s.
NEVER_SKIPPED = 'overlap = "allow"\nmax_concurrent = 100\ncatch_up = { policy = "all", limit = 100 }'
TICK = command_schedule("tick", RECORD_LAUNCH, more=NEVER_SKIPPED)
TASK_AND_WEBHOOK = """
[[schedule]]
namespace = "test"
name = "task"
every = "1s"
overlap = "allow"
max_concurrent = 100
catch_up = {{ policy = "all", limit = 100 }}
call.task = "shop.tick"

[[endpoint]]
namespace = "test"
name = "receiver"
url = "http://127.0.0.1:{port}/"
sign_with = []

[[schedule]]
namespace = "test"
name = "hook"
cron = "* * * * * *"
timezone = "Asia/Tokyo"
webhook = {{ endpoint = "receiver" }}
"""
MANUAL = """
[[schedule]]
namespace = "test"
name = "{name}"
cron = "0 0 29 2 *"
start = "2096-01-01T00:00:00Z"
{target}
"""
FAILING = (
    MANUAL
    + """
[[notify]]
namespace = "test"
name = "on-{name}"
schedules = "{name}"
on = ["failed"]
endpoint = "receiver"
"""
)


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.requests.append((self.command, self.headers["X-Idempotency-Key"], body))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


class MixedCluster(Cluster):
    """Three voters and two workers, initialized by the previous release. Each process runs the old or the new build."""

    def __init__(self, folder, requests):
        self.old, self.old_version = release_build(), CLUSTER_VERSIONS[PREVIOUS]
        self.requests, self.restarts, self.corrupted = requests, 0, set()
        super().__init__(folder, workers=2, init_with=self.old)
        shutil.copy(TASKS, folder / "shop.py")
        for config in self.dir.glob("worker*.toml"):
            config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())

    def run(self, *words):
        done = self.cli(*words, retry_for_s=HANG_S)
        assert done.returncode == 0, done.stderr

    def terminate(self, name):
        self.processes[name].terminate()
        assert self.processes[name].wait(HANG_S) == 0, self.log(name).read_text()[-3000:]
        del self.processes[name]

    def launch(self, name, build):
        self.start(name, program=build, options=[] if name in self.voters else ["--hand-over", "--tasks", "shop"])

    def restart(self, name, build, *, from_snapshot=False):
        """Replace one process while a command and an isolated task run. The command then fails, and notifies."""
        self.restarts += 1
        job = f"spans-restart-{self.restarts}"
        running = self.folder / f"{job}.running"
        running.touch()
        script = f"{RECORD_LAUNCH}; for i in $(seq 600); do test -e {running.name} || exit 7; sleep 0.3; done"
        self.apply(FAILING.format(name=job, target=f'command.argv = ["sh", "-c", "{script}"]'))
        self.run("trigger", f"test/{job}")
        wait_for("the command to start", lambda: launches(self.folder, job))
        with Client.from_config(self.dir / "operator.toml") as client:
            client.submit("shop.render", namespace="test", id=job, args={"name": job})
        wait_for("the task to start", lambda: self.lines(job))

        self.terminate(name)
        if from_snapshot:  # a voter discards a checkpoint that was modified, and receives the leader's
            self.corrupted.add(name)
            with closing(self.database(name)) as db, db:
                db.execute("UPDATE pools SET capacity = capacity + 1")
        self.launch(name, build)
        if from_snapshot:
            wait_for("the snapshot", lambda: events(self, name, "snapshot installed"))
        if name in self.voters:
            wait_for(f"{name} to be ready", lambda: self.is_ready(name))
        self.versions()

        self.cli("trigger", f"test/{job}")  # skipped for overlap, which writes text to the audit log
        running.unlink()
        text = f"test/{job} failed (exit code 7)"
        wait_for("the notification", lambda: any(text in body for _, _, body in self.requests))
        assert list(launches(self.folder, job).values()) == [1]
        wait_for("the task's result", lambda: (self.json("job", "show", f"test/{job}") or {}).get("ended_at"))
        assert (self.json("job", "show", f"test/{job}")["state"], self.lines(job)) == ("Succeeded", ["started"])
        ticks = len(launches(self.folder, "tick"))
        wait_for("the next scheduled command", lambda: len(launches(self.folder, "tick")) > ticks)

    def lines(self, name):
        return self.log(name).read_text().split() if self.log(name).exists() else []

    def run_beside(self, build):
        """Run a second worker until both have completed tasks.

        Each is drained in turn: the owner prefers the worker with the most free slots, which can be the same every time.
        """

        def workers():
            runs = self.runs("--schedule", "test/task", "--state", "Succeeded")
            return {run["attempts"][-1]["worker"] for run in runs if run["run_id"] not in earlier}

        earlier = {run["run_id"] for run in self.runs("--schedule", "test/task")}
        self.launch("worker2", build)
        wait_for("both workers", lambda: len((self.json("status") or {}).get("workers") or ()) == 2)
        for drained, other in (("worker1", "worker2"), ("worker2", "worker1")):
            self.run("drain", drained)
            wait_for(f"a task on {other}", lambda other=other: other in workers())
            self.run("undrain", drained)
        self.terminate("worker2")

    def wait_for_versions(self, upgraded):
        """Wait until this many voters are upgraded. The cluster version rises only with the last."""
        voters = [self.old_version] * (3 - upgraded) + [VERSION] * upgraded
        wait_for(f"versions {voters}", lambda: self.versions() == (min(voters), voters))

    def versions(self):
        """Wait for an owner and all voters; return the cluster version and each voter's."""

        def when_connected():
            status = self.json("status")
            return status and status["owner"] and all(each["version"] for each in status["voters"]) and status

        status = wait_for("all voters to be connected", when_connected)
        return status["cluster_version"], sorted(each["version"] for each in status["voters"])

    def database(self, name):
        return sqlite3.connect(self.dir / "data" / name / "checkpoint.db")

    def finish(self, schedule):
        """Disable a one-second schedule; check that every second has one successful run, and return those times."""
        self.run("disable", schedule)
        wait_for(
            "its last run",
            lambda: not {"Pending", "Active"} & {run["state"] for run in self.runs("--schedule", schedule)},
        )
        runs = self.runs("--schedule", schedule)
        assert [run for run in runs if run["state"] != "Succeeded"] == []
        times = sorted(run["scheduled_for"] for run in runs)
        assert times == timestamps_between(times[0], times[-1])
        return times


class MixedPythonsCluster(OnDebiansPython, MixedCluster):
    def on_debians_python(self):
        """Return the names of the processes that run on it."""
        return {name for name, each in self.processes.items() if DEBIAN_PYTHON.samefile(f"/proc/{each.pid}/exe")}


@contextmanager
def submitting_jobs(cluster):
    """Submit jobs with the old release's Python client; afterwards, check that each ran exactly once."""
    command = [sys.executable, "-P", CLIENT, "submit_orders", cluster.dir / "operator.toml"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env={**ENVIRON, "PYTHONPATH": str(cluster.old)}, **pipes) as client:
        try:
            yield
            submitted, _ = client.communicate(timeout=HANG_S)
        finally:
            client.kill()
    assert client.returncode == 0
    assert sorted(map(int, cluster.lines("charges"))) == list(range(int(submitted)))


@contextmanager
def under_load(folder, cluster_type=MixedCluster):
    """Run the previous release with a command, a task, a webhook and jobs each second; afterwards, account for them all."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server, ExitStack() as cleanup:
        server.requests = []
        Thread(target=server.serve_forever).start()
        cleanup.callback(server.shutdown)
        cluster = cluster_type(folder, server.requests)
        cleanup.callback(cluster.stop)
        cleanup.callback(lambda: [path.unlink() for path in folder.glob("*.running")])
        for name in (*cluster.voters, "worker"):
            cluster.launch(name, cluster.old)
        cluster.wait_for_versions(upgraded=0)
        cluster.apply(TICK + TASK_AND_WEBHOOK.format(port=server.server_port))
        with submitting_jobs(cluster):
            yield cluster
        ticks, tasks, hooks = (cluster.finish(f"test/{name}") for name in ("tick", "task", "hook"))
        assert [name for name, process in cluster.processes.items() if process.poll() is not None] == []

    logged = [line for name in cluster.voters for line in cluster.log(name).read_text().splitlines()]
    assert [line for line in logged if "differs from" in line] == [], "the voters' digests diverged"
    assert sorted(at for at, _, _ in launches(folder, "tick").elements()) == ticks
    assert sorted(cluster.lines("ticks")) == tasks
    keys = [key for method, key, body in server.requests if (method, body) == ("POST", "{}")]
    assert len(keys) == len(set(keys)) == len(hooks)
    assert sum("failed" in body for _, _, body in server.requests) == cluster.restarts
    assert {name for name in cluster.voters if events(cluster, name, "checkpoint.db is corrupt")} == cluster.corrupted
    audit_logs = []
    for name in cluster.voters:
        with closing(cluster.database(name)) as db:
            audit_logs.append(rows_of(db)["events"])
    common = min(map(len, audit_logs))
    assert common > len(ticks)
    assert audit_logs[0][:common] == audit_logs[1][:common] == audit_logs[2][:common]


def upgrade_voters(cluster):
    for upgraded, name in enumerate(cluster.voters, 1):
        cluster.restart(name, ROOT)
        cluster.wait_for_versions(upgraded)


def use_existing_features(cluster, name):
    """Check that requests which the old release supports do not wait for the new cluster version."""
    schedule = f"test/{name}"
    definition = MANUAL.format(name=name, target='timezone = "Europe/Berlin"\ncommand.argv = ["false"]')
    definition = definition.replace("2096", "2024")  # backfill does not reach back before `start`
    cluster.apply(definition)
    cluster.run("backfill", schedule, "--from", "2024-02-01T00:00:00Z", "--to", "2024-03-01T00:00:00Z")
    (run,) = cluster.runs("--schedule", schedule, "--state", "Failed")
    cluster.run("rerun", run["run_id"])
    cluster.run("disable", schedule)
    cluster.apply(definition.replace("0 0 29", "0 1 29"))
    cluster.run("enable", schedule)
    cluster.run("delete", schedule)


@pytest.mark.gate
def test_rolling_upgrade_with_the_worker_first(tmp_path):
    with under_load(tmp_path) as cluster:
        cluster.restart("worker", ROOT)
        cluster.restart("node1", ROOT)
        cluster.restart("node1", cluster.old)
        upgrade_voters(cluster)
        cluster.run_beside(cluster.old)

        cluster.terminate("node1")
        refused = cluster.call("runner", "--config", str(cluster.dir / "node1.toml"), program=cluster.old)
        (documented,) = re.findall(r"^checkpoint\.db: .*", PAGE, re.MULTILINE)
        assert (refused.returncode, documented in refused.stderr) == (1, True), refused.stderr
        cluster.launch("node1", ROOT)
        cluster.wait_for_versions(upgraded=3)


@pytest.mark.gate
def test_rolling_upgrade_from_debians_python_with_the_voters_first(tmp_path):
    """Each process changes its interpreter, SQLite and libraries with the release, as under the Debian package."""
    with under_load(tmp_path, MixedPythonsCluster) as cluster:
        assert cluster.on_debians_python() == {*cluster.voters, "worker"}
        cluster.run_beside(ROOT)
        upgrade_voters(cluster)
        cluster.restart("worker", ROOT)
        assert cluster.on_debians_python() == set()
        cluster.restart("worker", cluster.old)


@pytest.mark.gate
def test_rollback_before_the_last_voter(tmp_path):
    with under_load(tmp_path) as cluster:
        cluster.restart("node1", ROOT, from_snapshot=True)  # sent by an old leader
        use_existing_features(cluster, "old-owner")
        cluster.restart("node2", ROOT)
        cluster.restart("worker", ROOT)
        cluster.restart("node3", cluster.old, from_snapshot=True)  # sent by a new leader
        cluster.wait_for_versions(upgraded=2)
        assert "Upgrade in progress" in cluster.cli("status").stdout
        use_existing_features(cluster, "new-owner")

        cluster.run("backup", "--into", str(tmp_path / "backups"))

        for name in ("node2", "node1", "worker"):
            cluster.restart(name, cluster.old)
        cluster.wait_for_versions(upgraded=0)

    (backup,) = (tmp_path / "backups").iterdir()
    restored = cluster.call("restore", str(backup), str(cluster.dir), *ATTESTATION, program=cluster.old)
    assert restored.returncode == 0, restored.stderr


CHARGES = {
    "use_everything": ["1", "-1", "-1", "4", "5"],
    "use_additions_of_0_3": ["7", "7"],
    "use_additions_of_0_4": ["-8", "-8", "-9", "-9"],
    "use_additions_of_0_5": ["11"],
    "use_additions_of_0_6": ["-13", "13"],
    "use_additions_of_0_7": ["-14", "-15"],
    "use_additions_of_0_8": ["-16", "-16", "-17", "-17"],
    "use_additions_of_0_9": ["-18", "-18"],
    "use_additions_of_0_10": ["-19"],
    "use_additions_of_0_11": ["20", "20"],
    "use_additions_of_0_12": ["21", "-23"],
}
"""The orders that each program of `shop_client.py` charges."""
FIRST_PROGRAM, *OTHER_PROGRAMS, LAST_PROGRAM = CHARGES


@pytest.mark.parametrize(
    ("program", "client", "server"),
    [
        *(pytest.param(program, PREVIOUS, "new", marks=pytest.mark.gate) for program in (FIRST_PROGRAM, LAST_PROGRAM)),
        *((program, PREVIOUS, "new") for program in OTHER_PROGRAMS),
        *((program, "new", server) for program in CHARGES for server in ("new", PREVIOUS)),
    ],
)
def test_a_program_for_the_released_python_client_keeps_working(tmp_path, program, client, server):
    builds = {name: ROOT if name == "new" else release_build(name) for name in (client, server)}
    cluster = Cluster(tmp_path, voters=1, init_with=builds[server])
    shutil.copy(TASKS, tmp_path / "shop.py")
    try:
        cluster.start("node1", program=builds[server])
        cluster.start("worker", program=builds[server], options=["--tasks", "shop"])
        done = run_python(builds[client], CLIENT, program, cluster.dir / "operator.toml")
    finally:
        cluster.stop()
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "charges.log").read_text().split() == CHARGES[program]


@pytest.mark.gate
def test_the_old_cli_works_against_a_new_cluster(tmp_path):
    with running_cluster(tmp_path, voters=1) as cluster:

        def old_cli(*words, config="operator.toml"):
            done = cluster.call(*words, config=config, program=release_build())
            assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
            return done.stdout

        (tmp_path / "jobs.toml").write_text(
            MANUAL.format(name="hello", target='command.argv = ["echo", "hello world"]')
            + MANUAL.format(name="lost", target='command.argv = ["sh", "-c", "sleep 1; kill -KILL $PPID"]')
        )
        old_cli("apply", "-f", "jobs.toml")
        assert json.loads(old_cli("status", "--json"))["cluster_version"] == VERSION
        old_cli("trigger", "test/lost")
        old_cli("trigger", "test/hello", "--wait")
        (run,) = json.loads(old_cli("runs", "--schedule", "test/hello", "--json"))
        (unknown,) = wait_for("an Unknown attempt", lambda: cluster.json("unknown"))
        for words, expected in [
            (["status"], "node1"),
            (["schedules"], "test/hello"),
            (["runs"], "Succeeded"),
            (["show", run["run_id"]], "Succeeded"),
            (["show", "test/hello"], "hello world"),
            (["logs", run["run_id"]], "hello world"),
            (["events"], "trigger"),
            (["next", "test/hello"], "02-29"),
            (["why", "test/hello"], "no occurrences"),
            (["unknown"], "test/lost"),
            (["show", unknown["run_id"]], "fencepost attest"),
            (["backup", "--into", "backups"], ".backup"),
        ]:
            assert expected in old_cli(*words), words
        revision = str(cluster.json("unknown")[0]["row_revision"])
        old_cli("attest", unknown["run_id"], "1", "--row-revision", revision, *ATTESTATION, config="recovery.toml")
        assert cluster.json("show", unknown["run_id"])["state"] == "Quiesced"
