"""Voters join by invitation. Each host is a directory and a loopback address."""

import errno
import shutil
import time
from io import BytesIO, TextIOWrapper
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.config.files import load_node
from fencepost.config.invitation import VOTER, Invitation
from fencepost.tls.authority import Authority
from tests.support.processes import FENCEPOST, Cluster, events, free_base_port, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]

HELLO = '[[schedule]]\nnamespace = "demo"\nname = "hello"\nevery = "365d"\ncommand.argv = ["true"]\n'


class Host(Cluster):
    """One host's directory, `fencepost`, and the processes that run from it and from `fencepost-worker`."""

    def __init__(self, folder, voter):
        folder.mkdir()
        self.folder, self.dir, self.voters = folder, folder / "fencepost", [voter]
        self.processes, self._log_offsets, self.program = {}, {}, FENCEPOST

    def cli(self, *args, **options):
        """Reach only this host's voter, as on a real host, although all management listeners share 127.0.0.1."""
        own = self.folder / "own.toml"
        return super().cli(*args, **{**options, "config": own if own.exists() else "operator.toml"})

    def run(self, *args):
        done = self.cli(*map(str, args))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def join(self, invitation, *options):
        with patch("sys.stdin", TextIOWrapper(BytesIO(invitation.encode()))):
            return self.cli("join", str(self.dir), *options)

    def boot(self):
        (voter,) = self.voters
        management = load_node(self.dir / f"{voter}.toml").listen.management
        assert f'"http://{management}"' in (self.dir / "operator.toml").read_text()
        (self.folder / "own.toml").write_text(
            f'management_urls = ["http://{management}"]\ncredential = "fencepost/credentials/operator.token"\n'
        )
        self.start(voter)
        if (worker_dir := self.folder / "fencepost-worker").exists():
            with patch.object(self, "dir", worker_dir):
                self.start("worker")
        wait_for(f"{voter} to listen", lambda: self.cli("status").stdout)

    def suffrage(self):
        return {each["name"]: each["suffrage"] for each in (self.json("status") or {"voters": []})["voters"]}


@pytest.fixture
def new_host(tmp_path):
    hosts = []

    def create(voter):
        hosts.append(Host(tmp_path / f"host{len(hosts) + 1}", voter))
        return hosts[-1]

    yield create
    for host in hosts:
        host.kill(*host.processes)


def init(host, *options):
    hosts = [f"--host=node{i}=127.0.0.{i}" for i in (1, 2, 3)]
    return host.run("init", host.dir, "--base-port", free_base_port(3), *hosts, *options)


def join(host, inviter, *invite_options, worker=None):
    invitation = inviter.run("voter", "invite", *host.voters, *invite_options)
    done = host.join(invitation, *(["--local-worker", worker] if worker else []))
    assert done.returncode == 0, done.stderr
    host.boot()
    return invitation


def wait_until_all_vote(host):
    wait_for("three voters", lambda: host.suffrage() == dict.fromkeys(("node1", "node2", "node3"), "voter"))
    host.wait_for_owner()


def check_that_consoles_follow_their_voters(moved, other):
    """Start only the console of node1's new host, and use it with a secret from another host."""
    wait_for("the condition", lambda: "No console is serving" in other.cli("status").stdout)
    moved.start("console")
    wait_for("the console", lambda: other.json("status")["consoles"][0]["is_serving"])
    down = [each["subject"] for each in other.json("status")["conditions"] if "console" in each["name"]]
    assert down == ["node2", "node3"]
    other.run("credential", "issue", "app", other.folder / "app", "--namespaces=demo", "--targets=task")
    assert "demo/hello" in other.run("schedules", "--config", other.folder / "app/app.toml")
    assert "https://127.0.0.9:" in (other.folder / "app/app.toml").read_text()
    moved.kill("console")


def test_three_hosts_are_set_up_and_one_is_replaced_at_a_new_address(new_host):
    first, second, third = (new_host(f"node{i}") for i in (1, 2, 3))
    assert "fencepost voter invite node3" in init(first, "--local-worker", "worker1", "--remote-access")
    first.boot()
    foreign_ca, _ = Authority.create("another cluster", now_ms=time.time_ns() // 1_000_000)
    forged = replace(Invitation.decode(first.run("voter", "invite", "node2")), ca=foreign_ca.decode())
    assert "certificate" in second.join(forged.encode()).stderr
    invitation = join(second, first, worker="worker2")
    assert "another host has used" in new_host("node2").join(invitation).stderr
    join(third, first, worker="worker3")
    wait_until_all_vote(third)

    wait_for("three workers", lambda: len(second.json("status").get("workers") or ()) == 3)
    assert {each["name"] for each in second.json("credentials") if each["joined"]} == {"worker1", "worker2", "worker3"}
    third.apply(HELLO)
    third.run("trigger", "demo/hello", "--wait")
    wait_for("the given disks to go", lambda: [each.name for each in (first.dir / "data").iterdir()] == ["node1"])
    for host in (first, second, third):
        files = {each.name for each in host.dir.iterdir()} - {"data", "credentials", "console"}
        assert files == {f"{host.voters[0]}.toml", "operator.toml", "recovery.toml", "console.toml"}
    assert "node1 is running" in second.cli("voter", "invite", "node1").stderr

    # The others dial node1, so they must learn its address. Its host is the one that ran `init`.
    lost_disk = read_identity(second.dir / "data" / "node2").members["node1"]
    first.kill(*first.processes)
    wait_for("another owner", lambda: second.owner() in {"node2", "node3"})
    inviter = third if second.owner() == "node2" else second
    replacement = new_host("node1")
    inviter.run("voter", "invite", "node1")
    assert "operator has invited a host to be node1" in second.cli("credentials").stderr
    invitation = join(replacement, inviter, "--host", "127.0.0.9")
    wait_until_all_vote(replacement)
    check_that_consoles_follow_their_voters(replacement, second)
    assert replacement.join(invitation).returncode == 0  # a repeat changes nothing
    disks = {each["name"]: each["disk_id"] for each in inviter.json("status")["voters"]}
    assert lost_disk != disks["node1"] == read_identity(replacement.dir / "data" / "node1").disk_id
    assert [each["actor"] for each in inviter.json("events") if each["op"] == "replace_voter"] == ["operator"]
    other = second if inviter is third else third
    listed = [(each["voter"], each["issuer"]) for each in other.json("voter", "invitations")["invitations"]]
    assert listed == [("node1", inviter.voters[0])]
    assert "127.0.0.9" in other.run("voter", "invitations")

    def redemptions():
        return {
            each["actor"]: each["why"] for each in other.json("events", "--limit", "1000") if each["op"] == "join_voter"
        }

    wait_for("the audit log", lambda: "node1" in redemptions())
    assert redemptions() == {name: f"{name}, from 127.0.0.1" for name in ("node1", "node2", "node3")}

    inviter.kill(*inviter.processes)  # the replacement is now needed for a majority
    wait_for("a run", lambda: replacement.cli("trigger", "demo/hello", "--wait", "--overlap", "allow").returncode == 0)

    secrets = [each.read_text().strip() for each in (first.dir / "credentials").glob("*.token")]
    secrets += [(first.dir / "credentials" / "ca.key").read_text().splitlines()[1], invitation.strip()[-60:]]
    logs = "".join(each.read_text() for each in first.folder.parent.glob("host*/*.log"))
    assert events(inviter, inviter.voters[0], "voter invitation redeemed")
    assert not [each for each in secrets if each in logs]


def test_join_refuses_a_voter_at_another_hosts_address_or_without_tls(new_host):
    host = new_host("node2")
    invitation = Invitation(name="node2", role=VOTER, secret="0" * 64, admission_urls=["http://127.0.0.1:1"])
    assert "only be redeemed over TLS" in host.join(invitation.encode()).stderr
    with patch("socket.socket.bind", side_effect=OSError(errno.EADDRNOTAVAIL, "not this host's")):
        done = host.join(replace(invitation, host="127.0.0.2").encode())
    assert "127.0.0.2, which is not an address of this host" in done.stderr
    assert list(host.dir.iterdir()) == []


def test_hosts_join_a_restored_cluster(new_host, tmp_path):
    first, second, third = (new_host(f"node{i}") for i in (1, 2, 3))
    init(first, "--workers", "0")
    first.boot()
    join(second, first)
    join(third, first)
    wait_until_all_vote(first)
    first.apply(HELLO)
    wait_for("a follower to apply the schedule", lambda: first.json("schedules"))
    first.run("backup", "--into", tmp_path / "backups")
    for host in (first, second, third):
        host.kill(*host.processes)

    shutil.rmtree(third.folder)
    (backup,) = (tmp_path / "backups").glob("*.backup")
    first.run("restore", backup, first.dir, "--attester=Ann", "--statement=All are stopped", "--evidence=killed")
    first.boot()
    join(second, first)  # it still has its old files
    third = new_host("node3")
    join(third, first, "--host", "127.0.0.8")
    wait_until_all_vote(third)
    assert [each["name"] for each in third.json("schedules")] == ["hello"]
    assert read_identity(second.dir / "data" / "node2").generation == 2
    assert read_identity(second.dir / "data" / "node2.old-1").generation == 1
