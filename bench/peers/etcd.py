"""Three local members of Debian's etcd, with its defaults: fsync on, 100 ms heartbeat, 1 s election timeout."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Any

from bench.support import ops, wire
from bench.support.codecs import Etcd
from bench.support.member import leader_of, request_json
from bench.support.processes import Processes, free_ports

NAMES = ("etcd1", "etcd2", "etcd3")
MISSING = "no `etcd` on PATH: apt-get install etcd-server"


def version() -> str | None:
    """Return the installed version, or None if etcd is not installed."""
    path = shutil.which("etcd")
    if path is None:
        return None
    output = subprocess.run([path, "--version"], capture_output=True, text=True, check=True, timeout=10).stdout
    return output.partition("\n")[0].removeprefix("etcd Version: ")


class Members:
    """A local three-member etcd cluster, as a `member.Cluster`: its ports, processes and test write."""

    title = "etcd"

    def __init__(self, folder: Path) -> None:
        """Choose ports; each member's data is stored in `folder`."""
        ports = free_ports(2 * len(NAMES))
        self._codec = Etcd()
        self._creations = ops.creations()
        self.ports = dict(zip(NAMES, ports, strict=False))
        self._peer_urls = {name: f"http://127.0.0.1:{port}" for name, port in zip(NAMES, ports[3:], strict=True)}
        self.processes = Processes(folder)

    def start(self, name: str) -> None:
        """Spawn a member's etcd process without waiting for it to be ready."""
        client, peer = f"http://127.0.0.1:{self.ports[name]}", self._peer_urls[name]
        options = {
            "name": name,
            "data-dir": name,
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": ",".join(f"{each}={url}" for each, url in self._peer_urls.items()),
            "initial-cluster-token": "bench",
            "logger": "zap",
            "log-level": "warn",
        }
        self.processes.start(name, ["etcd", *(f"--{option}={value}" for option, value in options.items())])

    def settled(self) -> str | None:
        """Return the leader if all members are up and agree on it and on the applied index; otherwise None."""
        statuses: list[Any] = [
            request_json(port, wire.request("/v3/maintenance/status", b"{}", {})) for port in self.ports.values()
        ]
        if not all(statuses):
            return None
        ids = {status["header"]["member_id"]: name for name, status in zip(self.ports, statuses, strict=True)}
        states = {(status.get("leader"), status["raftTerm"], status["raftAppliedIndex"]) for status in statuses}
        return ids.get(statuses[0].get("leader")) if len(states) == 1 else None

    def change(self) -> bytes:
        """Return a raw HTTP request that creates one new key."""
        return self._codec.request(list(islice(self._creations, 1)))

    def accepted(self, response: wire.Response) -> bool:
        """Whether the response reports a successful transaction."""
        return self._codec.accepted(response, 1)


@contextmanager
def running(folder: Path) -> Iterator[Members]:
    """Start three members in a new `folder`, wait for a leader, and always stop them on exit."""
    folder.mkdir()
    members = Members(folder)
    try:
        for name in NAMES:
            members.start(name)
        leader_of(members)
        yield members
    finally:
        members.processes.stop()
