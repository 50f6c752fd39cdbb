"""A cluster with one long job per engine, and workers in containers."""

import shutil
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.support.pid_namespaces import INIT, Container, require_pid_namespaces
from tests.support.processes import FENCEPOST, Cluster, wait_for
from tests.support.side_effects import WAIT_FOR_RELEASE

TASKS = ("async", "cooperative", "isolated", "isolated-ignoring", "blocking")
COMMANDS = {"command": "record cleanup; exit 1", "command-ignoring": ""}
"""What each does on SIGTERM."""
ENGINES = (*COMMANDS, *TASKS)

WORKER = [*FENCEPOST, "worker", "--config", "cluster/worker.toml", "--tasks", "jobs"]
APPLICATION = """
import signal, sys, fencepost, jobs
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with fencepost.serving("cluster/worker.toml"):
    signal.pause()
"""
PROGRAMS = {
    "pid-1": WORKER,
    "init": [*INIT, *WORKER],
    "init-hand-over": [*INIT, *WORKER, "--hand-over"],
    "embedded": [sys.executable, "-c", APPLICATION],
    "django": [
        sys.executable,
        "-m",
        "django",
        "fencepost_worker",
        "--settings=project",
        "--config=cluster/worker.toml",
    ],
}


def engines_of(program):
    return TASKS if program in {"embedded", "django"} else ENGINES


def schedule(engine):
    head = f'[[schedule]]\nnamespace = "test"\nname = "{engine}"\nevery = "365d"\non_unknown = "prove"\n'
    head += "retry = { attempts = 3 }\n"
    if engine in TASKS:
        return f'{head}call = {{ task = "{engine}" }}\n'
    script = (
        f'record() {{ echo {engine} $FENCEPOST_RUN_ID $1 >> effects.log; }}; trap "{COMMANDS[engine]}" TERM;'
        f" record start; {WAIT_FOR_RELEASE}; record done"
    )
    return f"{head}command.argv = ['sh', '-c', '{script}']\n"


class Site:
    def __init__(self, folder, **timing):
        self.folder = folder
        self.cluster = Cluster(folder, voters=1)
        config = self.cluster.dir / "worker.toml"
        config.write_text(config.read_text().replace("data_dir", "copies = true\ndata_dir"))
        if timing:
            self.cluster.set_timing("worker", **timing)
        shutil.copy(Path(__file__).with_name("jobs.py"), folder)
        (folder / "project.py").write_text('import jobs\nINSTALLED_APPS = ["fencepost.django"]\n')

    def container(self, argv, pod=None):
        return Container(argv, self.folder, self.cluster.log("worker"), pod)

    def start_jobs(self, engines, settings=""):
        self.cluster.apply("".join(schedule(engine) + settings for engine in engines))
        for engine in engines:
            assert self.cluster.cli("trigger", f"test/{engine}").returncode == 0
        wait_for("every job to start", lambda: all(map(self.effects, engines)))
        for engine in engines:
            wait_for("its receipt", lambda engine=engine: self.run(engine)["attempts"][0]["state"] == "Accepted")

    def discard_disk(self):
        for ledger in list(self.cluster.dir.glob("data/worker1/*/")):
            shutil.rmtree(ledger)

    def effects(self, engine):
        path = self.folder / "effects.log"
        lines = [line.split() for line in path.read_text().splitlines()] if path.exists() else []
        return [effect for name, _, effect in lines if name == engine]

    def run(self, engine):
        """Return the engine's oldest run."""
        return self.cluster.json("show", self.cluster.runs("--schedule", f"test/{engine}")[-1]["run_id"])

    def wait_for_attempts(self, engine, count):
        wait_for(f"{count} starts of {engine}", lambda: self.effects(engine).count("start") == count)
        return self.run(engine)

    def wait_for_state(self, engine, *states):
        return wait_for(f"{engine} to be {states}", lambda: (run := self.run(engine))["state"] in states and run)


@contextmanager
def running_site(folder, **timing):
    require_pid_namespaces()
    site = Site(folder, **timing)
    try:
        site.cluster.start_voters()
        yield site
    finally:
        (folder / "let_go").touch()
        site.cluster.kill(*site.cluster.processes)
