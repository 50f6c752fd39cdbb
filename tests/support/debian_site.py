"""A network of Debian hosts on which tests run the commands of the documentation as printed.

Host N is 10.0.0.N, or `hostN`. Launches are counted from the files that jobs write on each host's disk.
"""

import json
import re
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from tests.explore.storms.network import Namespaces
from tests.support.debian_hosts import ROOT, Host, running_host
from tests.support.processes import wait_for
from tests.support.production import example

TUTORIAL = "operate/high-availability-cluster.md"
LAUNCHES = "var/tmp/launches"
PATIENCE_S = 180
TICK = f"""
[[schedule]]
namespace = "test"
name = "tick"
every = "1s"
overlap = "allow"
on_unknown = "release"
command.argv = ["sh", "-c", "echo $FENCEPOST_SCHEDULED_FOR $(date +%s.%N) >> /{LAUNCHES}; sleep 3"]
"""
"""Its runs overlap, so that all workers get some. Among idle workers, the first by name gets every run."""


class Launch(NamedTuple):
    at_s: float
    occurrence: str
    host: int


def commands(page: str, heading: str | None = None) -> list[str]:
    """Return the shell commands of a page under docs/, or of one of its sections."""
    text = (ROOT / "docs" / page).read_text()
    if heading is not None:
        text = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(r"(?m)^\$ (.*)$", text)
    assert found, f"{page} has no commands under {heading}"
    return found


class Site:
    """The hosts of one test. With `uses_names`, each documented address is replaced by its host's name."""

    def __init__(self, folder: Path, package: Path, network: Namespaces, stack: ExitStack) -> None:
        self._folder, self._package, self._network, self._stack = folder, package, network, stack
        self.hosts: dict[int, Host] = {}
        self.uses_names = False

    def boot(self, number: int) -> Host:
        """Boot a fresh host. As after Debian's installer, its own name resolves to 127.0.1.1."""
        name = f"host{number}"
        space = self._network.spaces.get(f"node{number}") or self._network.attach(name, f"10.0.0.{number}")
        host = self.hosts[number] = self._stack.enter_context(running_host(self._folder / name, name, space))
        others = "".join(f"10.0.0.{n} host{n}\n" for n in range(1, 10) if n != number)
        host.put("hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n{others}".encode())
        host.run("mv hosts /etc/hosts")
        return host

    def install(self, number: int) -> Host:
        """Boot a fresh host and install the package."""
        host = self.boot(number)
        host.put(self._package.name, self._package.read_bytes())
        host.run(f"dpkg --install {self._package.name}")
        return host

    def lose(self, *numbers: int) -> list[Host]:
        """Cut the power of hosts, stop expecting launches from them, and return them."""
        lost = [self.hosts.pop(number) for number in numbers]
        for host in lost:
            host.power_off()
        return lost

    def follow(self, number: int, lines: list[str], **variables: str) -> str:
        """Run each line on a host, failing if any command of a pipeline does; return all output."""
        settings = "".join(f"{name}='{value}'; " for name, value in variables.items())
        output = ""
        for line in lines:
            command = re.sub(r"10\.0\.0\.(\d)", r"host\1", line) if self.uses_names else line
            if line == "fencepost status":  # the pages say to repeat it
                self.await_voters(number)
            if line.startswith("BACKUP="):
                settings += f"{line}; "
            done = self.hosts[number].run(f"set -o pipefail; {settings}{command}")
            output += done.stdout + done.stderr
            print(f"host{number}# {command}\n{done.stdout}{done.stderr}")  # noqa: T201 -- a transcript for failures
        return output

    def start_tutorial(self) -> None:
        """Install the package on hosts 1 to 3, and write the tutorial's files on the first."""
        first, *_ = [self.boot(number) for number in (1, 2, 3)]
        first.put(self._package.name, self._package.read_bytes())
        for name in ("alerts.toml", "schedules.toml"):
            first.put(name, example(TUTORIAL, name).encode())
        self.follow(1, commands(TUTORIAL, "1. Install the package"))

    def follow_tutorial(self) -> str:
        """Build the tutorial's cluster without its alerts, and pause its schedule for one that runs every second."""
        self.start_tutorial()
        self.follow(1, commands(TUTORIAL, "2. Start the cluster"))
        output = self.follow(1, commands(TUTORIAL, "Optional: run a command and test failover"))
        first = self.hosts[1]
        first.run("fencepost disable demo/hello")  # a power cut would sometimes leave a run that needs an attestation
        first.put("tick.toml", TICK.encode())
        first.run("fencepost apply -f tick.toml")
        self.await_launches()
        return output

    def status(self, number: int) -> dict:
        """Return `fencepost status` on a host; empty if its voter does not respond."""
        return json.loads(self.hosts[number].stdout_of("fencepost status --json") or "{}")

    def await_voters(self, number: int) -> None:
        """Wait until a host reports an owner and three voters that vote."""

        def is_whole() -> bool:
            status = self.status(number)
            voting = [each for each in status.get("voters", ()) if each["suffrage"] == "voter" and each["connected"]]
            return bool(status.get("owner")) and len(voting) == 3

        wait_for("three voters and an owner", is_whole, PATIENCE_S)

    def launches(self) -> list[Launch]:
        """Return every launch of the one-second schedule in order, including those on lost hosts."""
        found = []
        for file in self._folder.glob(f"host*/upper/{LAUNCHES}"):
            number = int(file.parents[3].name.removeprefix("host"))
            found += [Launch(float(at), due, number) for due, at in map(str.split, file.read_text().splitlines())]
        return sorted(found)

    def await_launches(self) -> None:
        """Wait until every running host has launched the schedule again, so all their workers reach the owner."""
        known = set(self.launches())
        wait_for(
            f"a launch on each of hosts {sorted(self.hosts)}",
            lambda: {each.host for each in set(self.launches()) - known} >= self.hosts.keys(),
            PATIENCE_S,
        )

    def duplicates(self) -> list[str]:
        """Return the occurrences that were launched more than once."""
        return [due for due, count in Counter(each.occurrence for each in self.launches()).items() if count > 1]

    def reboot_all(self) -> None:
        """Reboot the hosts one after another; check that launches resume and that `doctor` is satisfied."""
        for host in self.hosts.values():
            host.reboot()
        self.await_launches()
        for host in self.hosts.values():
            wait_for(f"doctor on {host.name}", lambda h=host: not self._problems(h), PATIENCE_S)

    @staticmethod
    def _problems(host: Host) -> list[str]:
        """Return what `doctor` finds wrong, apart from the speed of the test machine's disk."""
        findings = json.loads(host.stdout_of("fencepost doctor --json"))
        problems = [each["says"] for each in findings if each["verdict"] == "wrong" and each["check"] != "fsync"]
        print(f"doctor on {host.name}: {problems}")  # noqa: T201 -- a transcript for failures
        return problems
