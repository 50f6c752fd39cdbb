"""The guides' commands work on a follower's host, where no other voter's management port is reachable."""

import json
import os
import shlex

import pytest

from tests.explore.storms.network import Namespaces, ip
from tests.support.processes import FENCEPOST, STABLE_OWNER, Cluster, events, wait_for
from tests.support.production import PAGE, Application, commands
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches
from tests.support.system_calls import skip_unless_ci

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(600)]

SECTIONS = [
    (PAGE, "1. Issue the secrets"),
    (PAGE, "4. Check the result"),
    (PAGE, "Rotate the secrets"),
    ("operate/credentials.md", "Add a user or program"),
    ("operate/hosts.md", "Add a worker"),
    ("operate/credentials.md", "Rotate a token"),
    ("operate/hosts.md", "Remove a worker"),
    ("operate/pause-and-drain.md", "Drain a worker for maintenance"),
    ("operate/backup.md", "Take and verify a backup"),
]
LOCAL_WORDS = {"ssh 10.0.0.7 ": "", "/etc/fencepost-worker --start": "web3", "/var/backups/fencepost": "."}
READ_AFTER_WRITE = """
import os, fencepost
with fencepost.Client.from_config(os.environ["FENCEPOST_CONFIG"]) as client:
    for n in range(20):
        client.submit("shop.later", namespace="shop", id=str(n), delay=3600)
        assert client.job(str(n), namespace="shop").cancel().state == "Cancelled"
"""


class Hosts(Cluster):
    """Three voters with TLS, each in a network namespace, with a shared /etc/hosts of their own."""

    def __init__(self, folder, network):
        super().__init__(folder, tls=True)
        self._network = network
        self._shell = Application(self, folder / "shell")
        self.publish_names(self.voters)

    def cli(self, *args):
        """Run `init` with host names."""
        others = [each for each in args if not each.startswith("--host")]
        return super().cli(*others, "--remote-access", *(f"--host={name}={name}.test" for name in self.voters))

    def publish_names(self, names):
        (self.folder / "hosts").write_text("".join(f"{self._network.listen[name][0]} {name}.test\n" for name in names))

    def _enter(self, host):
        mount = ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(self.folder / "hosts")]
        return ["nsenter", f"--net={self._network.spaces[host]}", "unshare", "--mount", *mount]

    def start_on(self, host, name):
        self.program = [*self._enter(host), *FENCEPOST]
        self.start(name)

    def run_on(self, host, line):
        for documented, local in LOCAL_WORDS.items():
            line = line.replace(documented, local)
        return self._shell.run_on_voter(shlex.join([*self._enter(host), "bash", "-o", "pipefail", "-c", line])).stdout


@pytest.fixture
def network():
    if os.geteuid():
        skip_unless_ci("cannot create network namespaces")
    made = Namespaces()
    try:
        made.create()
        for path in made.spaces.values():
            ip("-n", path.rpartition("/")[2], "link", "set", "lo", "up")
        yield made
    finally:
        made.destroy()


@pytest.fixture
def hosts(tmp_path, network):
    # Followers learn of each commit late, so that every use of something new finds them behind.
    made = Hosts(tmp_path, network).set_timing(**STABLE_OWNER, heartbeat_s=0.5, commit_delay_s=0.5)
    schedule = command_schedule("invoices", RECORD_LAUNCH, every="365d").replace('"test"', '"shop"')
    (tmp_path / "shell" / "schedules.toml").write_text(schedule)
    try:
        for name in made.voters:
            made.start_on(name, name)
        wait_for("the voters", lambda: all(made.is_ready(name) and made.has_linked(name) for name in made.voters))
        (owner,) = wait_for("an owner", lambda: [name for name in made.voters if events(made, name, "owner")])
        made.followers = [name for name in made.voters if name != owner]
        yield made
    finally:
        made.stop()


def test_the_guides_work_on_a_followers_host(hosts):
    follower = hosts.followers[0]
    hosts.start_on(follower, "worker")
    hosts.run_on(follower, "fencepost apply -f schedules.toml")
    for page, heading in SECTIONS:
        for line in commands(page, heading):
            hosts.run_on(follower, line)
    hosts.run_on(follower, shlex.join(["python", "-c", READ_AFTER_WRITE]))
    assert list(launches(hosts.folder, "invoices").values()) == [1]
    assert json.loads(hosts.run_on(follower, "fencepost status --json"))["owner"] not in hosts.followers


def test_work_continues_when_the_owner_has_lost_its_name(hosts):
    hosts.publish_names(hosts.followers)
    hosts.start_on(hosts.followers[0], "worker")
    for follower in hosts.followers:
        hosts.run_on(follower, "fencepost apply -f schedules.toml")
        hosts.run_on(follower, "fencepost trigger shop/invoices --wait")
    assert list(launches(hosts.folder, "invoices").values()) == [1, 1]
    assert events(hosts, "worker", "cannot reach the owner; another voter forwards requests")
