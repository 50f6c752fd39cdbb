"""Hosts in network namespaces that reach only each other, by names from a hosts file. Needs root."""

import secrets
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench.support.processes import Failed

SWITCH: Final = "switch"
UNUSED_MAC: Final = "02:00:00:00:00:ff"
_MOUNT_AND_RUN: Final = (
    'mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf && exec "$@"'
)


def dns_name(host: str) -> str:
    return f"{host}.test"


class Hosts:
    """Runs commands on the hosts, and injects network faults between them."""

    def __init__(self, folder: Path, names: Sequence[str]) -> None:
        self._folder = folder
        self._prefix = f"bench-{secrets.token_hex(3)}-"
        self._addresses = {name: f"10.0.0.{number}" for number, name in enumerate(names, start=1)}

    @contextmanager
    def running(self) -> Iterator[None]:
        """Create the hosts, and delete them on exit."""
        namespaces = [self._prefix + name for name in (SWITCH, *self._addresses)]
        try:
            for namespace in namespaces:
                _ip(f"netns add {namespace}")
            self._connect()
            (self._folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
            self.repair()
            yield
        finally:
            for namespace in namespaces:
                subprocess.run(["ip", "netns", "delete", namespace], capture_output=True, check=False)

    def _connect(self) -> None:
        self._configure(SWITCH, "link add br0 up type bridge")
        for name, address in self._addresses.items():
            self._configure(SWITCH, f"link add {name} type veth peer name eth0 netns {self._prefix}{name}")
            self._configure(SWITCH, f"link set {name} master br0 up")
            self._configure(name, f"address add {address}/24 dev eth0")
            self._configure(name, "link set eth0 up")
            self._configure(name, "link set lo up")

    def command(self, host: str, argv: Sequence[str]) -> list[str]:
        """Return the command that runs `argv` on a host, in the same process."""
        enter = ["nsenter", f"--net=/run/netns/{self._prefix}{host}", "unshare", "--mount"]
        return [*enter, "sh", "-c", _MOUNT_AND_RUN, str(self._folder), *argv]

    def partition(self, host: str, others: Iterable[str]) -> None:
        """Drop the packets between a host and others. Unlike a missing route, a wrong MAC address causes no error."""
        for other in others:
            for sender, receiver in ((host, other), (other, host)):
                self._configure(sender, f"neighbour replace {self._addresses[receiver]} lladdr {UNUSED_MAC} dev eth0")

    def remove_name(self, host: str) -> None:
        self._write_names(name for name in self._addresses if name != host)

    def repair(self) -> None:
        """End every partition, and restore every name."""
        self._write_names(self._addresses)
        for name in self._addresses:
            self._configure(name, "neighbour flush dev eth0 nud permanent")

    def _write_names(self, hosts: Iterable[str]) -> None:
        lines = [f"{self._addresses[name]} {dns_name(name)}\n" for name in hosts]
        (self._folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))

    def _configure(self, host: str, arguments: str) -> None:
        _ip(f"-n {self._prefix}{host} {arguments}")


def _ip(arguments: str) -> None:
    process = subprocess.run(["ip", *arguments.split()], capture_output=True, text=True, check=False)
    if process.returncode != 0:
        raise Failed(f"`ip {arguments}` failed: {process.stderr.strip()}")
