"""A real cluster delivers notifications to a receiver, and logs the same events."""

import json
from pathlib import Path

import pytest

from tests.processes.webhooks.test_webhooks import tenant
from tests.support.processes import Cluster, running_cluster, wait_for

pytestmark = pytest.mark.processes

FILE = """
[[endpoint]]
namespace = "ops"
name = "chat"
url = "http://127.0.0.1:{port}/chat"
sign_with = []

[[notify]]
namespace = "ops"
name = "on-call"
on = ["failed", "recovered"]
endpoint = "chat"

[[notify]]
namespace = "ops"
name = "mail"
on = ["failed"]
command = {{ argv = ["sh", "-c", "printf %s \\"$FENCEPOST_NOTICE\\" > {mail}"] }}

[[schedule]]
namespace = "ops"
name = "backup"
every = "1h"
command = {{ argv = ["sh", "-c", "test -e {flag} || {{ echo disk full; exit 1; }}"] }}
"""


def test_failure_and_recovery_notifications_are_delivered(tmp_path: Path) -> None:
    made, flag, mail = Cluster(tmp_path, voters=1), tmp_path / "mended", tmp_path / "mail"
    config = made.dir / "worker.toml"
    config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    with tenant() as (port, requests), running_cluster(tmp_path, made=made) as cluster:
        cluster.apply(FILE.format(port=port, flag=flag, mail=mail))

        def notification_texts() -> list[str]:
            return list(dict.fromkeys(json.loads(body)["text"] for _, _, _, body in requests))

        cluster.cli("trigger", "ops/backup")
        wait_for("news of the failure", lambda: len(notification_texts()) == 1)
        assert notification_texts()[0].startswith("ops/backup failed (exit code 1): run scheduled for ")
        (log,) = (
            line
            for line in (tmp_path / "node1.log").read_text().splitlines()
            if "ops/backup" in line and "failed" in line
        )
        assert json.loads(log)["exit_code"] == 1
        wait_for("the mail", lambda: mail.exists() and mail.read_text().endswith("disk full"))
        flag.touch()
        cluster.cli("trigger", "ops/backup")
        wait_for("the recovery in a notice", lambda: notices(cluster) == 2)
        mistaken = cluster.cli("notify", "test", "ops/backup")
        assert (mistaken.returncode, mistaken.stdout) == (1, ""), "a schedule's job must not run as a test"
        cluster.cli("notify", "test", "ops/on-call")
        wait_for(
            "the test, alone",
            lambda: notification_texts()[1:] == ["Test notification from ops/on-call. No action is needed."],
        )
        assert notices(cluster) == 3


def notices(cluster: Cluster) -> int:
    return len(cluster.json("runs", "--schedule", "ops/on-call"))
