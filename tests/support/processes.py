"""Real voters and workers on loopback, as an operator would start them: through the command line and TOML files only."""

import json
import os
import random
import re
import secrets
import signal
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from datetime import timedelta
from functools import partial
from io import StringIO
from pathlib import Path
from typing import Any, BinaryIO
from unittest.mock import patch

from fencepost.client.sync import RetryPolicy
from fencepost.main import main
from fencepost.tls.authority import Authority, new_key_and_csr
from tests.support import port_reservations
from tests.support.forked import ForkedProcess, has_own_mounts

ROOT = Path(__file__).parents[2]
FENCEPOST = [sys.executable, "-m", "fencepost"]
ENVIRON = {**os.environ, "PYTHONPATH": str(ROOT), "SSL_CERT_FILE": os.devnull}
"""Import from this checkout, and skip the system CA bundle, which is unused and takes a tenth of startup time."""
PRELOADED = {
    "runner": ("fencepost.main", "fencepost.commands.runner", "fencepost.process.voter.runner_process"),
    "worker": ("fencepost.main", "structlog", "fencepost.process.worker.worker_process"),
}
"""The modules that each server imports at its start, in that order. The previous release must have them too."""
HANG_S = 60.0
"""A step that takes this long is assumed to hang."""
MAX_POLL_INTERVAL_S = 0.2


STABLE_OWNER = {"raft_min_s": 4.0, "raft_max_s": 5.0, "stalled_s": HANG_S, "acquire_s": HANG_S}
"""Voter timing under which a stall of a few seconds does not change the owner."""

BASE_PORTS = [
    first + rank
    for start, stop in ((10_000, 20_000), (30_500, 32_500), (61_000, 65_500))
    for first in range(start, stop, 500)
    for rank in range(0, 100, 10)
]
"""Outside the ephemeral range and the range of `fencepost dev`, neither of which respects reservations."""


def free_base_port(voters: int) -> int:
    """Reserve a base port with free ports for `voters` nodes.

    Binding the same UDP port locks out other tests until this test, or else this process, ends.
    """
    for base in random.sample(BASE_PORTS, len(BASE_PORTS)):
        with socket.socket(type=socket.SOCK_DGRAM) as claim, suppress(OSError):
            claim.bind(("127.0.0.1", base))
            if all(_is_free(base + offset + i) for offset in (0, 100, 200, 400) for i in range(1, voters + 1)):
                port_reservations.HELD.append(claim.detach())
                return base
    raise AssertionError("no free ports on loopback")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def wait_for[T](description: str, probe: Callable[[], T | None], within_s: float = HANG_S) -> T:
    """Poll `probe` and return its first truthy result. `description` describes the condition in the timeout error."""
    deadline, delay_s = time.monotonic() + within_s, 0.01
    while True:
        if found := probe():
            return found
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {within_s:.0f} s waiting for {description}")
        time.sleep(delay_s)
        delay_s = min(1.3 * delay_s, MAX_POLL_INTERVAL_S)


def fresh_key() -> str:
    """Return a new UUIDv7 operation key."""
    stamp = time.time_ns() // 1_000_000
    bits = (stamp << 80) | (7 << 76) | (secrets.randbits(12) << 64) | (0b10 << 62) | secrets.randbits(62)
    return str(uuid.UUID(int=bits))


class Cluster:
    """One cluster folder and the processes that run from it."""

    forks = True
    """Unset it where a process's start or its command line in /proc matters."""

    def __init__(
        self, folder: Path, voters: int = 3, workers: int = 1, *, tls: bool = False, init_with: Path | None = None
    ) -> None:
        self.folder = folder
        self.dir = folder / "cluster"
        self.voters = [f"node{i}" for i in range(1, voters + 1)]
        self.processes: dict[str, subprocess.Popen[bytes] | ForkedProcess] = {}
        self._log_offsets: dict[str, int] = {}
        self.program = FENCEPOST
        self.base = free_base_port(voters)
        hosts = [f"--host={name}=127.0.0.1" for name in self.voters] if tls else []
        numbers = ["--voters", str(voters), "--workers", str(workers), "--base-port", str(self.base)]
        run = self.cli if init_with is None else partial(self.call, program=init_with)
        done = run("init", str(self.dir), *numbers, *hosts)
        assert done.returncode == 0, done.stderr

    def set_timing(self, *names: str, **seconds: float) -> Cluster:
        """Replace the `[timing]` table that ends the named files, by default the voters', and return this cluster."""
        table = "".join(f"{key} = {value}\n" for key, value in seconds.items())
        for name in names or self.voters:
            path = self.dir / f"{name}.toml"
            path.write_text(path.read_text().partition("\n[timing]\n")[0] + f"\n[timing]\n{table}")
        return self

    def issue_expiring_certificate(self, worker: str) -> None:
        """Replace a worker's certificate with one that expires in a minute."""
        folder = self.dir / "credentials"
        authority = Authority((folder / "ca.pem").read_bytes(), (folder / "ca.key").read_bytes())
        key, request = new_key_and_csr()
        now_ms, lifetime = time.time_ns() // 1_000_000, timedelta(minutes=1)
        made = authority.issue(request, name=worker, role="worker", now_ms=now_ms, lifetime=lifetime)
        (folder / f"{worker}.pem").write_bytes(made + key)

    def cli(
        self, *args: str, config: str = "operator.toml", retry_for_s: float = 10.0
    ) -> subprocess.CompletedProcess[str]:
        """Run a CLI command in this process, avoiding interpreter startup.

        `retry_for_s` overrides the client's total retry time.
        """
        out, err = StringIO(), StringIO()
        with (
            patch("fencepost.cli.remote.RetryPolicy", partial(RetryPolicy, total_s=retry_for_s)),
            patch.dict(os.environ, FENCEPOST_CONFIG=str(self.dir / config)),
            redirect_stdout(out),
            redirect_stderr(err),
        ):
            code = main(args)
        return subprocess.CompletedProcess(args, code, out.getvalue(), err.getvalue())

    def call(
        self, *args: str, config: str = "operator.toml", program: Path = ROOT, stdin: str | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a CLI command in a subprocess, using the build at `program`."""
        env = {**ENVIRON, "PYTHONPATH": str(program), "FENCEPOST_CONFIG": str(self.dir / config)}
        return subprocess.run(
            [*FENCEPOST, *args],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=HANG_S,
            cwd=self.folder,
            env=env,
            check=False,
        )

    def json(self, *args: str, config: str = "operator.toml") -> Any:
        """Return a command's parsed `--json` output, or None if it fails."""
        done = self.cli(*args, "--json", config=config)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def start(self, *names: str, program: Path = ROOT, options: Sequence[str] = ()) -> None:
        """Start voters and workers by name, using the build at `program`."""
        for name in names:
            role = {"work": "worker", "cons": "console"}.get(name[:4], "runner")
            with self.log(name).open("ab") as log:
                self._log_offsets[name] = log.tell()
                words = [role, "--config", str(self.dir / f"{name}.toml"), *options]
                self.processes[name] = self._launch(words, program, log)

    def _launch(self, words: list[str], build: Path, log: BinaryIO) -> subprocess.Popen[bytes] | ForkedProcess:
        """Fork the process if that skips only its imports, and otherwise start a new interpreter."""
        where = {"cwd": self.folder, "env": {**ENVIRON, "PYTHONPATH": str(build)}}
        preloaded = PRELOADED.get(words[0])
        is_module = self.program[:2] == FENCEPOST[:2]
        has_modules = Path(build, "fencepost/process/voter").is_dir()  # older releases have another layout
        if self.forks and preloaded and is_module and has_modules and not has_own_mounts():
            module, *arguments = self.program[2:]
            return ForkedProcess(module, [*arguments, *words], preloaded=preloaded, log=log, **where)
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        return subprocess.Popen([*self.program, *words], start_new_session=True, **streams, **where)

    def start_voters(self) -> None:
        """Start all voters and wait until they are ready and connected to each other."""
        self.start(*self.voters)
        wait_for("every voter to be ready", lambda: {self.is_ready(name) for name in self.voters} == {True})
        wait_for("the links between the voters", lambda: all(map(self.has_linked, self.voters)))

    def has_linked(self, name: str) -> bool:
        """Return whether a voter has connected to every peer since its last start. Readiness needs only the leader."""
        lines = self.log(name).read_bytes()[self._log_offsets.get(name, 0) :].split(b"\n")[:-1]
        peers = {json.loads(line)["peer"] for line in lines if b'"event": "link up"' in line}
        return len(peers) == len(self.voters) - 1

    def is_ready(self, name: str) -> bool:
        """Return whether a process has logged `ready` since its last start. Fail if it has exited."""
        self.assert_running(name)
        return b'"event": "ready"' in self.log(name).read_bytes()[self._log_offsets.get(name, 0) :]

    def assert_running(self, *names: str) -> None:
        """Fail with the end of its log if one of the named processes has exited."""
        for name in names:
            assert self.processes[name].poll() is None, f"{name} ended: {self.log(name).read_text()[-3000:]}"

    def kill(self, *names: str) -> None:
        """Send SIGKILL to the named processes, reap them and remove them from `processes`."""
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes.pop(name).wait()

    def owner(self) -> str | None:
        """Return the owner according to the first reachable voter."""
        status = self.json("status")
        return status["owner"] if status else None

    def wait_for_owner(self) -> str:
        return wait_for("an owner", self.owner)

    def unfreeze(self) -> None:
        """Let a restored cluster start work, once it has an owner."""
        self.wait_for_owner()
        self.cli("unfreeze").check_returncode()

    def runs(self, *args: str) -> list[dict[str, Any]]:
        """Repeat `fencepost runs` with these arguments until it lists any, and return up to 1,000."""
        return wait_for("a list of runs", lambda: self.json("runs", "--limit", "1000", *args) or None)

    def apply(self, text: str) -> None:
        """Write `text` to `schedules.toml`, apply it and assert success. It must not depend on the time of day.

        It is applied by name, as from standard input, so a test can add schedules in several calls.
        """
        daily = re.search(r'(?m)^cron = "\S+ \d\S* \S+ \* \S+"', text)
        assert daily is None, f"{daily[0]} would fire during the test at that time of day; use `never_due`"
        path = self.folder / "schedules.toml"
        path.write_text(text)
        with path.open() as file:
            done = self.cli("apply", "-f", f"/dev/fd/{file.fileno()}")
        assert done.returncode == 0, done.stderr

    def stop(self) -> None:
        """Stop all processes. Workers go first because they need a voter to accept their final reports."""
        voters = [process for name, process in self.processes.items() if name in self.voters]
        workers = [process for process in self.processes.values() if process not in voters]
        for group in (workers, voters):
            for process in group:
                process.send_signal(signal.SIGTERM)
            for process in group:
                try:
                    process.wait(timeout=15)
                except subprocess.TimeoutExpired:
                    process.kill()
                    process.wait()


@contextmanager
def running_cluster(folder: Path, voters: int = 3, workers: int = 1, made: Cluster | None = None) -> Iterator[Cluster]:
    """Start the voters and workers of `made` or of a new cluster, and stop them on exit."""
    cluster = made or Cluster(folder, voters, workers)
    try:
        cluster.start_voters()
        cluster.start(*["worker" if i == 1 else f"worker{i}" for i in range(1, workers + 1)])
        yield cluster
    finally:
        cluster.stop()


def events(cluster: Cluster, name: str, event: str) -> list[dict[str, object]]:
    """Return a process's log entries for `event`, including those from before a restart."""
    *complete, _ = cluster.log(name).read_bytes().split(b"\n")  # the last line may be partly written
    lines = [json.loads(line) for line in complete if line.startswith(b"{")]
    return [line for line in lines if line.get("event") == event]


def never_due(schedules: str) -> str:
    """Replace each `cron` line of a documented example with an interval that no test outlasts."""
    return re.sub(r"(?m)^cron = .*", 'every = "365d"', schedules)
