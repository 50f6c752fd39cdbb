"""Follow the cluster tutorial on three hosts with systemd and a network between them.

Then all voters are lost, and `docs/how-to/disaster-recovery.md` brings the cluster back; then one host dies.
"""

import json
import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.explore.storms.network import Namespaces
from tests.support.debian_hosts import MISSING, ROOT, Host, running_host
from tests.support.processes import wait_for

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1800),  # a Debian is downloaded first, as slowly as the network does it
    pytest.mark.skipif(bool(MISSING), reason=f"for hosts with systemd this machine lacks {MISSING}"),
]

PAGE = (ROOT / "docs" / "tutorial" / "high-availability-cluster.md").read_text()


def restore(first: Host) -> None:
    """Bring the cluster back out of a backup, with the lines of the page as one script."""
    page = (ROOT / "docs" / "how-to" / "disaster-recovery.md").read_text()
    lines = page.partition("\n## Restore on three hosts\n")[2].partition("\n## ")[0].splitlines()
    first.run("\n".join(["set -e", *(line.removeprefix("$ ") for line in lines if line.startswith("$ "))]))


def succeeded(host: Host) -> int:
    return host.stdout_of("fencepost runs --schedule demo/hello --limit 1000").count("Succeeded")


def test_the_tutorial_builds_a_cluster_that_survives_a_host_failure(
    package: Path, network: Namespaces, tmp_path: Path
) -> None:
    lines = [line.removeprefix("$ ") for line in PAGE.splitlines() if line.startswith("$ ")]
    (schedules,) = re.findall(r"^```toml\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    with ExitStack() as up:
        hosts = {name: up.enter_context(running_host(tmp_path / name, name, at)) for name, at in network.spaces.items()}
        first = hosts["node1"]
        first.put(package.name, package.read_bytes())
        first.put("schedules.toml", schedules.encode())
        for line in lines:
            if line == "fencepost status":
                wait_for(
                    "the first election",
                    lambda: "3/3. Voter failures tolerated: 1" in first.stdout_of("fencepost status"),
                )
            first.run(line)
        # A run that the backup or the power cut interrupts becomes Unknown, and must not block later ones.
        first.put("schedules.toml", f'{schedules}overlap = "allow"\n'.encode())
        first.run("fencepost apply -f schedules.toml")
        first.run("fencepost backup --into /var/backups/fencepost")
        known = succeeded(first)
        wait_for("runs that the backup does not know", lambda: succeeded(first) > known)
        restore(first)
        wait_for("an election", lambda: "3/3. Voter failures tolerated: 1" in first.stdout_of("fencepost status"))
        assert json.loads(first.stdout_of("fencepost status --json"))["generation"] == 2
        owner = json.loads(first.stdout_of("fencepost status --json"))["owner"]
        before = succeeded(first)
        wait_for("a planned run", lambda: succeeded(first) > before)
        hosts["node2" if owner == "node1" else owner].cut_power()
        before = succeeded(first)
        wait_for("runs without it", lambda: succeeded(first) > before + 2, within_s=180)
