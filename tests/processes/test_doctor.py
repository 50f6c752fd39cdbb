"""`fencepost doctor` before the voters start, while they run and without a majority. It changes nothing."""

import json
import os
import socket
from pathlib import Path

import pytest

from tests.support.processes import STABLE_OWNER, Cluster, running_cluster, wait_for

pytestmark = pytest.mark.processes


def content(folder: Path) -> dict[str, bytes]:
    return {str(path): path.read_bytes() if path.is_file() else b"" for path in sorted(folder.rglob("*"))}


def test_doctor_before_start_while_running_and_without_a_majority(tmp_path: Path) -> None:
    made = Cluster(tmp_path, workers=1, tls=True).set_timing(**STABLE_OWNER)
    tokens = [path.read_text().strip() for path in (made.dir / "credentials").iterdir()]

    def doctor(code: int) -> dict[tuple[str, str], set[str]]:
        """Return what it says of each file and check: the folder is that of FENCEPOST_CONFIG."""
        done = made.cli("doctor", "--json")
        assert done.returncode == code, done.stdout + done.stderr
        assert not [token for token in tokens if token in done.stdout + done.stderr]
        found: dict[tuple[str, str], set[str]] = {}
        for each in json.loads(done.stdout):
            found.setdefault((each["about"], each["check"]), set()).add(each["verdict"])
        return found

    before = content(made.dir)
    found = doctor(0)
    assert found["node1.toml", "ports"] == {"good"}
    assert found["worker.toml", "voters"] == {"note"}
    assert found["node1.toml", "certificates"] == found["worker.toml", "certificates"] == {"good"}
    assert content(made.dir) == before, "it leaves no trace"

    with socket.create_server(("127.0.0.1", made.base + 1)):
        assert doctor(1)["node1.toml", "ports"] == {"wrong"}

    with running_cluster(tmp_path, made=made) as cluster:
        cluster.wait_for_owner()
        wait_for("the worker", lambda: cluster.json("status")["workers"])
        found = doctor(0)
        notes = {("operator.toml", "notify"): {"note"}}  # the cluster has no notification rule
        if os.geteuid() == 0:
            notes["worker.toml", "users"] = {"note"}  # its jobs run as root
        assert {key: verdicts for key, verdicts in found.items() if verdicts != {"good"} and key[1] != "fsync"} == notes
        speaker = next(file for file, check in found if check == "quorum")
        assert {"clocks", "versions", "voters"} <= {check for file, check in found if file == speaker}
        cluster.kill("worker", "node1", "node2")
        # A leader's reads wait for a command in flight, and under STABLE_OWNER that outlasts the doctor's timeout.
        wait_for("node3 not to lead", lambda: (status := cluster.json("status")) and status["role"] != "leader")
        found = doctor(1)
        assert found["node3.toml", "quorum"] == {"wrong"}
        assert found["node1.toml", "ports"] == found["worker.toml", "process"] == {"wrong"}, "they were killed"
        assert found["operator.toml", "voters"] == {"good"}


def test_an_invalid_configuration_gives_a_one_line_error(tmp_path: Path) -> None:
    made = Cluster(tmp_path, voters=1, workers=0)
    for name in ("nowhere", str(made.dir / "data")):
        done = made.cli("doctor", "--config", name)
        assert (done.returncode, done.stdout, done.stderr.count("\n")) == (2, "", 1)
    (made.dir / "credentials" / "operator.token").chmod(0o644)
    done = made.cli("doctor", "--config", str(made.dir / "operator.toml"))
    assert done.returncode == 1
    assert "chmod 600" in done.stdout
