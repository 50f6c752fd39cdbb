"""How releases/052dd86/cluster.tar.xz was recorded with the real build. The archive is frozen; this refuses to replace it.

Usage: python -m tests.upgrades.record_052dd86

The archive holds:
    data/       three voters and a worker after SIGKILL; node1 was killed earlier and lags behind
    unstarted/  the same folders as `init` made them
    early.db    a copy of checkpoint.db from early in the history
"""

import os
import shutil
import signal
import sqlite3
import tarfile
import tempfile
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from tests.support.processes import ROOT, Cluster, fresh_key, wait_for
from tests.support.releases import release_build

ARCHIVE = Path(__file__).parent / "releases" / "052dd86" / "cluster.tar.xz"
STATEMENT = ("--attester", "on-call", "--statement", "stopped", "--evidence", "checked the host")
HANG = '["sh", "-c", "echo $$ > $FENCEPOST_RUN_ID.pid; exec sleep 600"]'


def schedule(name, argv='["true"]', more="", when='cron = "0 0 29 2 *"'):
    return f'[[schedule]]\nnamespace = "ops"\nname = "{name}"\n{when}\n{more}\ncommand = {{ argv = {argv} }}\n'


SCHEDULES = "".join(
    [
        '[[pool]]\nname = "unserved"\nlimit = 2\n',
        schedule("tick", '["true"], env = { Z = "ü", A = "1" }, cwd = "/", timeout = "1m"', when='every = "1s"'),
        schedule("waiting", more='pool = "unserved"', when='every = "1s"'),
        schedule("failing", '["sh", "-c", "echo oops; exit 3"]', "retry = { attempts = 2 }"),
        schedule("daily", more='timezone = "Europe/Berlin"\nexclude = ["sun"]', when='cron = "0 9 * * *"'),
        schedule("deleted"),
        *(schedule(name, HANG) for name in ("cancelled", "gone", "alive", "attested", "retired", "running")),
    ]
)


class OldCluster(Cluster):
    """A cluster created and operated by an older build."""

    def __init__(self, folder, build, voters=3):
        self.client_build = ROOT
        super().__init__(folder, voters)
        self.build = build
        shutil.rmtree(self.dir)
        self.run("init", str(self.dir), "--voters", str(voters), "--base-port", str(self.base))

    def start(self, *names, program=ROOT, options=()):
        if set(names) & set(self.voters):
            self.client_build = program
        super().start(*names, program=program, options=options)

    def cli(self, *words, config="operator.toml"):
        """Use the client of the voters' build, because the current one does not work with old voters."""
        if self.client_build == ROOT or words[0] == "migrate":
            return super().cli(*words, config=config)
        return self.call(*words, config=config, program=self.client_build)

    def run(self, *words, config="operator.toml"):
        done = self.call(*words, config=config, program=self.build)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def define(self, text):
        """Add definitions. They are piped, because a named file would own them, and could not omit them later."""
        (self.folder / "schedules.toml").write_text(text)
        done = self.call("apply", "-f", "/dev/stdin", program=self.build, stdin=text)
        assert done.returncode == 0, done.stderr

    def wait_state(self, name, state):
        return self.runs("--schedule", f"ops/{name}", "--state", state)[0]["run_id"]

    def launch(self, name):
        """Trigger a HANG schedule; return the run ID once its process exists."""
        assert self.cli("trigger", f"ops/{name}").returncode == 0
        run_id = self.wait_state(name, "Active")
        wait_for("acceptance", lambda: self.json("show", run_id)["attempts"][-1]["state"] == "Accepted")
        path = self.folder / f"{run_id}.pid"
        wait_for("the process ID", lambda: path.exists() and path.read_text())
        return run_id

    def kill_job(self, run_id):
        path = self.folder / f"{run_id}.pid"
        with suppress(ProcessLookupError):
            os.kill(int(path.read_text()), signal.SIGKILL)
        path.unlink()

    def lose(self, *names, survivors=()):
        """Make one Unknown run per schedule by restarting the worker; return the run IDs."""
        runs = {name: self.launch(name) for name in names}
        self.kill("worker")
        for name in runs.keys() - set(survivors):
            self.kill_job(runs[name])
        self.start("worker", program=self.build)
        for run_id in runs.values():
            wait_for("a report", lambda r=run_id: "cannot_tell" in self.json("show", r)["attempts"][-1]["evidence"])
        return list(runs.values())

    @contextmanager
    def running(self):
        try:
            self.start(*self.voters, "worker", program=self.build)
            self.wait_for_owner()
            yield self
        finally:
            self.kill(*self.processes)
            for path in list(self.folder.glob("*.pid")):
                self.kill_job(path.stem)


def make_history(cluster):
    cluster.define(schedule("overruled", HANG))
    (run_id,) = cluster.lose("overruled", survivors=["overruled"])
    cluster.run("attest", run_id, "1", *STATEMENT, config="recovery.toml")  # later releases refuse this
    with (
        closing(sqlite3.connect(cluster.dir / "data" / cluster.wait_for_owner() / "checkpoint.db")) as live,
        closing(sqlite3.connect(cluster.folder / "early.db")) as copy,
    ):
        live.backup(copy)
    cluster.define(SCHEDULES)
    cluster.run("trigger", "ops/failing")
    cluster.run("trigger", "ops/deleted")
    cluster.run("backfill", "ops/daily", "--from", "2026-12-19T00:00:00Z", "--to", "2026-12-22T00:00:00Z")
    cluster.run("cancel", cluster.launch("cancelled"))
    cluster.wait_state("cancelled", "Cancelled")
    cluster.wait_state("failing", "Failed")
    cluster.run("delete", "ops/deleted")
    cluster.define(schedule("failing", '["false"]'))
    key = fresh_key()
    cluster.run("disable", "ops/tick", "--key", key)
    cluster.run("disable", "ops/daily")
    cluster.run("freeze")
    assert cluster.cli("trigger", "ops/tick").returncode == 1
    cluster.run("unfreeze")
    cluster.run("clock", "accept")
    (run_id,) = cluster.lose("retired")
    incarnation = cluster.json("show", run_id)["attempts"][0]["incarnation"]
    cluster.run("attest", "--worker", "worker1", "--incarnation", incarnation, *STATEMENT, config="recovery.toml")
    run_id, *_ = cluster.lose("attested", "gone", "alive", survivors=["alive"])
    cluster.run("attest", run_id, "1", *STATEMENT, "--key", key, config="recovery.toml")  # one key, two principals
    cluster.kill("node1")
    wait_for("another owner", lambda: cluster.owner() in {"node2", "node3"})
    cluster.run("disable", "ops/waiting")
    cluster.launch("running")


def record(build):
    with tempfile.TemporaryDirectory() as scratch:
        cluster = OldCluster(Path(scratch), build)
        shutil.copytree(cluster.dir / "data", cluster.folder / "unstarted")
        with cluster.running():
            make_history(cluster)
        ARCHIVE.parent.mkdir(parents=True, exist_ok=True)
        with tarfile.open(ARCHIVE, "x:xz") as archive:
            for path in (cluster.dir / "data", cluster.folder / "unstarted", cluster.folder / "early.db"):
                archive.add(path, path.name)


if __name__ == "__main__":
    record(release_build("0.0.1"))
