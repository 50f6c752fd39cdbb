"""A deployment with TLS and default settings: three voter hosts with consoles, and a host each for workers and clients."""

import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from bench.support.builds import Build
from bench.support.hosts import Hosts, dns_name
from bench.support.processes import Failed, Processes

VOTERS: Final = ("node1", "node2", "node3")
WORKERS: Final = "workers"
CLIENTS: Final = "clients"
FENCEPOST: Final = (sys.executable, "-m", "fencepost")
CLIENT_CONFIG: Final = "app/app.toml"
_CONSOLE_SETTINGS: Final = (
    'listen = "0.0.0.0:7501"\napi = true\ntls = { certificate = "console.pem", key = "console.key" }'
)


class Site:
    """The hosts, their processes and their configuration files."""

    def __init__(self, folder: Path, build: Build) -> None:
        self.folder = folder
        self.hosts = Hosts(folder, (*VOTERS, WORKERS, CLIENTS))
        self.processes = Processes(folder, lambda name: {**build.environ, "BENCH_PROCESS": name})
        self._build = build

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start the voters and consoles, and issue the clients' credential. Stop every process on exit."""
        self.folder.mkdir()
        with self.hosts.running():
            try:
                self._set_up()
                yield
            finally:
                self.processes.stop()

    def _set_up(self) -> None:
        hosts = " ".join(f"--host {name}={dns_name(name)}" for name in VOTERS)
        self.run(VOTERS[0], *FENCEPOST, *f"init cluster --workers 2 {hosts}".split())
        # A certificate of their own, so that the consoles of earlier releases can be measured too.
        request = "openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=console"
        files = "-keyout cluster/console.key -out cluster/console.pem"
        names = ",".join(f"DNS:{dns_name(name)}" for name in VOTERS)
        self.run(VOTERS[0], *f"{request} {files} -addext subjectAltName={names}".split())
        console = self.folder / "cluster" / "console.toml"
        console.write_text(re.sub(r"(?m)^listen.*", _CONSOLE_SETTINGS, console.read_text()))
        for name in VOTERS:
            self.start_voter(name)
            self.start(f"console-{name}", name, *FENCEPOST, "console", "--config", str(console))
        urls = " ".join(f"--url https://{dns_name(name)}:7501" for name in VOTERS)
        scope = "--namespaces bench --targets task --rate-limit 1000"
        self.operate(self.wait_until_healthy(), f"credential issue app app {scope} {urls} --ca cluster/console.pem")

    def start(self, name: str, host: str, *argv: str) -> None:
        self.processes.start(name, self.hosts.command(host, argv))

    def start_voter(self, name: str) -> None:
        self.start(name, name, *FENCEPOST, "runner", "--config", f"cluster/{name}.toml")

    def run(self, host: str, *argv: str) -> str:
        """Run a command on a host, and return its output or raise `Failed`."""
        command = self.hosts.command(host, argv)
        process = subprocess.run(
            command, cwd=self.folder, env=self._build.environ, capture_output=True, text=True, check=False
        )
        if process.returncode != 0:
            raise Failed(f"`{' '.join(argv)}` exited with {process.returncode}: {process.stderr.strip()}")
        return process.stdout

    def operate(self, voter: str, arguments: str) -> str:
        """Run a `fencepost` command as the operator, on a voter's host."""
        return self.run(voter, *FENCEPOST, *arguments.split(), "--config", "cluster/operator.toml")

    def wait_until_healthy(self) -> str:
        """Wait until the owner is connected to every voter, and return its name."""

        def connected_owner() -> str | None:
            with suppress(Failed):
                owner: str | None = json.loads(self.operate(VOTERS[0], "status --json"))["owner"]
                if owner is not None:
                    voters = json.loads(self.operate(owner, "status --json"))["voters"]
                    return owner if all(each["connected"] for each in voters) else None
            return None

        return self.processes.wait_for("a healthy cluster", connected_owner)

    def list_first(self, voter: str) -> None:
        """Move a voter's address to the front in the files of the clients and workers."""
        for name, key in (
            (CLIENT_CONFIG, "management_urls"),
            ("cluster/worker.toml", "admission_urls"),
            ("cluster/worker2.toml", "admission_urls"),
        ):
            path = self.folder / name
            text = path.read_text()
            urls = sorted(tomllib.loads(text)[key], key=lambda url: dns_name(voter) not in url)
            path.write_text(re.sub(rf"(?m)^{key} = .*", f"{key} = {json.dumps(urls)}", text))
