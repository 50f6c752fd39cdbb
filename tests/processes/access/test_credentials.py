"""Credentials are added, rotated and revoked while the voters run (docs/operate/credentials.md)."""

import os
import signal
import ssl
import subprocess
import time
import uuid
from http import HTTPStatus
from http.client import HTTPSConnection
from pathlib import Path

import msgspec
import pytest

from fencepost.config.invitation import Invitation
from fencepost.tls.authority import Authority
from tests.support.processes import ENVIRON, FENCEPOST, Cluster, events, running_cluster, wait_for

pytestmark = pytest.mark.processes


def reload(cluster: Cluster, event: str) -> None:
    """Have node1 read its credentials anew, and wait until it has said what came of it."""
    before = len(events(cluster, "node1", event))
    cluster.processes["node1"].send_signal(signal.SIGHUP)
    wait_for(event, lambda: len(events(cluster, "node1", event)) > before)


def works(cluster: Cluster, config: str = "operator.toml") -> bool:
    return cluster.cli("schedules", config=config).returncode == 0


def test_file_credentials_are_reloaded_on_a_signal(tmp_path: Path) -> None:
    with running_cluster(tmp_path, voters=1, workers=0) as cluster:
        file = cluster.dir / "credentials" / "operator.token"
        old, new = file.read_text(), "n" * 64 + "\n"
        file.write_text(new + old)
        assert not works(cluster), "the voter does not know it yet"
        reload(cluster, "credentials reloaded")
        assert works(cluster)
        mine = cluster.dir / "mine.toml"
        mine.write_text((cluster.dir / "operator.toml").read_text().replace("operator.token", "mine.token"))
        with os.fdopen(
            os.open(cluster.dir / "credentials" / "mine.token", os.O_CREAT | os.O_WRONLY, 0o600), "w"
        ) as own:
            own.write(old)
        assert works(cluster, "mine.toml"), "both are taken during a rotation"

        file.write_text("short\n")
        reload(cluster, "credential reload failed; keeping the current credentials")
        assert works(cluster, "mine.toml"), "a mistake in the files locks nobody out"

        file.write_text(new)
        reload(cluster, "credentials reloaded")
        assert works(cluster)
        assert not works(cluster, "mine.toml")
        assert new.strip() not in cluster.log("node1").read_text()


HELLO = """
[[schedule]]
namespace = "demo"
name = "hello"
every = "1d"
pool = "gpu"
command.argv = ["true"]
[[pool]]
name = "gpu"
limit = 1
"""


def join(folder: Path, invitation: str) -> subprocess.CompletedProcess[str]:
    """Take an invitation up as on a host of its own, by a pipe."""
    words = [*FENCEPOST, "join", str(folder)]
    return subprocess.run(words, input=invitation, capture_output=True, text=True, env=ENVIRON, check=False)


def by_each_voter(invitation: str) -> str:
    """Return an invitation that names the voters in the other order: one of the two orders begins with a follower."""
    known = Invitation.decode(invitation)
    return msgspec.structs.replace(known, admission_urls=known.admission_urls[::-1]).encode()


def invited(cluster: Cluster, *words: str, config: str = "operator.toml") -> str:
    done = cluster.cli(*words, config=config)
    assert done.returncode == 0, done.stderr
    return done.stdout


def value(folder: Path, name: str) -> str:
    return (folder / "credentials" / f"{name}.token").read_text().strip()


def runs_hello(cluster: Cluster) -> bool:
    return cluster.cli("trigger", "demo/hello", "--wait").returncode == 0


def is_known(cluster: Cluster, node: int, token: str) -> bool:
    """Return whether a voter's admission listener knows a bearer, whatever it thinks of the request."""
    trusting = ssl.create_default_context(cafile=cluster.dir / "credentials" / "ca.pem")
    wire = HTTPSConnection("127.0.0.1", cluster.base + 100 + node, timeout=20, context=trusting)
    wire.request("POST", "/v1/poll", headers={"Authorization": f"Bearer {token}"})
    try:
        return wire.getresponse().status != HTTPStatus.UNAUTHORIZED
    finally:
        wire.close()


def test_a_host_joins_rotates_its_credential_and_is_revoked(tmp_path: Path) -> None:
    with running_cluster(tmp_path, made=Cluster(tmp_path, workers=0, tls=True), workers=0) as cluster:
        cluster.apply(HELLO)
        host, seen = tmp_path / "web3", set[str]()
        first = invited(cluster, "worker", "add", "web3", "--pools", "gpu")
        foreign, _ = Authority.create(str(uuid.uuid4()), now_ms=time.time_ns() // 1_000_000)
        misled = msgspec.structs.replace(Invitation.decode(first), ca=foreign.decode())
        refused = join(host, misled.encode())
        assert (refused.returncode, "from another CA" in refused.stderr, host.exists()) == (1, True, False)
        assert join(host, first).returncode == 0
        seen |= {first.strip(), value(host, "web3")}
        with (tmp_path / "web3.log").open("wb") as log:
            words = [*FENCEPOST, "worker", "--config", str(host / "worker.toml")]
            cluster.processes["web3"] = subprocess.Popen(words, stdout=log, stderr=log, env=ENVIRON)
        assert runs_hello(cluster)

        stolen = join(tmp_path / "thief", first)
        assert (stolen.returncode, "another host has used this invitation" in stolen.stderr) == (1, True)
        assert not (tmp_path / "thief").exists()
        assert "contested" in cluster.cli("events").stdout

        again, old = by_each_voter(invited(cluster, "credential", "rotate", "web3")), value(host, "web3")
        assert join(host, again).returncode == 0
        new = value(host, "web3")
        seen |= {again.strip(), new}
        assert all(is_known(cluster, node, each) for node in (1, 2, 3) for each in (old, new))
        assert cluster.cli("credential", "revoke", "web3", "--older").returncode == 0
        assert runs_hello(cluster), "the running worker takes its new value up by itself"
        wait_for("all voters to refuse the old one", lambda: not any(is_known(cluster, n, old) for n in (1, 2, 3)))

        assert "web3" in {each["name"] for each in cluster.json("status")["workers"]}
        assert cluster.cli("credential", "revoke", "web3", "--yes").returncode == 0
        wait_for("all voters to refuse it", lambda: not any(is_known(cluster, n, new) for n in (1, 2, 3)))
        status = cluster.json("status")
        assert "web3" not in {*status["unheard"], *(each["name"] for each in status["workers"])}
        assert [each["name"] for each in cluster.json("credentials")] == ["operator", "recovery"]
        logs = "".join(path.read_text() for path in tmp_path.glob("*.log"))
        assert not any(each[-40:] in logs for each in seen)


def test_users_cannot_grant_more_than_their_own_role(tmp_path: Path) -> None:
    with running_cluster(tmp_path, voters=3, workers=0) as cluster:
        refused = cluster.cli("credential", "add", "rita", "--role", "recovery")
        assert (refused.returncode, "not 'recovery'" in refused.stderr) == (1, True)
        invitation = invited(cluster, "credential", "add", "rita", "--role", "recovery", config="recovery.toml")
        assert join(tmp_path / "rita", invitation).returncode == 0
        for node in (1, 2, 3):  # each knows her at once, whoever recorded it
            file = tmp_path / "rita" / f"at{node}.toml"
            file.write_text(
                f'management_urls = ["http://127.0.0.1:{cluster.base + 200 + node}"]\ncredential = "credentials/rita.token"\n'
            )
            assert cluster.cli("unknown", config=str(file)).returncode == 0
        assert cluster.cli("credential", "revoke", "rita").returncode == 1, "an operator does not end it either"
