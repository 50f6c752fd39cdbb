"""Follows "Go to production" in a shell, against a voter with TLS and its console on loopback."""

import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.processes import ENVIRON, HANG_S, ROOT, STABLE_OWNER, Cluster, running_cluster, wait_for

PAGE, HOSTS = "jobs/production.md", "operate/high-availability-cluster.md"
WORKER, CLIENT = "FENCEPOST_WORKER_SECRET", "FENCEPOST_CLIENT_SECRET"


def commands(page, heading):
    """Return the shell commands under a heading."""
    section = (ROOT / "docs" / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(r"(?m)^\$ (.*)$", section)
    assert found, f"{page} has no commands under {heading}"
    return found


def example(page, name):
    """Return the code block that begins with this file name."""
    return re.search(rf"(?s)```\w+\n(# {re.escape(name)}\n.*?)```", (ROOT / "docs" / page).read_text())[1]


class Application:
    """An application's directory, and the processes that run from it with only environment variables."""

    def __init__(self, cluster, folder):
        self.cluster, self.folder, self.processes = cluster, folder, []
        self.log, self.temporary, programs = folder / "log", folder / "tmp", folder / "bin"
        self.state = folder / ".local" / "state"
        self.temporary.mkdir(parents=True)
        programs.mkdir()
        for name, words in {"python": "", "fencepost": "-m fencepost", "gunicorn": "-m gunicorn"}.items():
            (programs / name).write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} {words} "$@"\n')
            (programs / name).chmod(0o755)
        inherited = [str(Path(each).absolute()) for each in os.environ.get("PYTHONPATH", "").split(":") if each]
        self.environ = {
            **ENVIRON,
            "PATH": f"{programs}:{os.environ['PATH']}",
            "PYTHONPATH": ":".join([str(ROOT), *inherited]),
            "TMPDIR": str(self.temporary),
            "HOME": str(folder),
            "KUBERNETES_SERVICE_HOST": "",
        }

    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(text)

    def _localize(self, line):
        line = re.sub(r"\b(10\.0\.0\.\d|0\.0\.0\.0)\b", "127.0.0.1", line).replace(
            ":7501", f":{self.cluster.base + 401}"
        )
        return line.replace("/etc/fencepost", str(self.cluster.dir))

    def run(self, line, status=0, **variables):
        """Run a command line, and return its result."""
        argv, env = ["bash", "-o", "pipefail", "-c", self._localize(line)], self.environ | variables
        done = subprocess.run(
            argv, cwd=self.folder, env=env, capture_output=True, text=True, timeout=HANG_S, check=False
        )
        with self.log.open("a") as log:
            log.write(done.stderr)
        assert done.returncode == status, f"{line}\n{done.stdout}{done.stderr}"
        return done

    def run_on_voter(self, line, status=0):
        return self.run(line, status, FENCEPOST_CONFIG=str(self.cluster.dir / "operator.toml"))

    def issue(self, name, heading="1. Issue the secrets"):
        """Run the commands that print the secrets, with `name` in place of "shop"; return them by variable."""
        printed = [self.run_on_voter(line.replace("shop", name)).stdout for line in commands(PAGE, heading)[:2]]
        assert [each.count("\n") for each in printed] == [1, 1]
        return {WORKER: printed[0].strip(), CLIENT: printed[1].strip()}

    def spawn(self, line, **variables):
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {line}"],
                cwd=self.folder,
                env=self.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.processes.append(process)
        return process

    def start_worker(self, line, **variables):
        """Start a process, and return it once a new worker has polled."""
        known = self.incarnations()
        process = self.spawn(line, **variables)
        wait_for("the worker", lambda: process.poll() is not None or self.incarnations() - known)
        assert process.poll() is None, self.log.read_text()[-3000:]
        return process

    def incarnations(self):
        return {each["incarnation"] for each in (self.cluster.json("status") or {}).get("workers") or ()}

    def trigger(self, name, *options):
        """Trigger a schedule, and return the run's ID."""
        done = self.cluster.cli("trigger", name, *options)
        assert done.returncode == 0, done.stderr
        return re.search(r"run_id: (\S+)", done.stdout)[1]

    def lines(self, name):
        """Return the lines that tasks have written to a file."""
        path = self.folder / name
        return path.read_text().splitlines() if path.exists() else []

    def close(self):
        for process in self.processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


@contextmanager
def cluster_with_api(folder):
    """Run a voter and its console, with remote access."""
    cluster = Cluster(folder, voters=1, tls=True).set_timing(**STABLE_OWNER)
    cluster.cli("voter", "enable-remote-access", "--config", str(cluster.dir / "node1.toml")).check_returncode()
    with running_cluster(folder, workers=0, made=cluster):
        cluster.start("console")
        wait_for("the console", lambda: cluster.json("status")["consoles"][0]["is_serving"])
        yield cluster
