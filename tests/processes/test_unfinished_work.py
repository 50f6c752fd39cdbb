"""Work that reports success, although its commit failed or its upload was killed, on real processes."""

from collections import Counter

import pytest

import fencepost
from tests.support.processes import Cluster, wait_for

pytestmark = pytest.mark.processes

TASKS = """
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import fencepost


def record(effect):
    with open("effects", "a") as file:
        print(effect, file=file)


@fencepost.around_task
@contextmanager
def transaction(run):
    yield
    if not Path("fixed").exists():
        raise ConnectionError("the commit failed")
    record(f"committed {run.task}")


@fencepost.task("plain")
def plain():
    record("started plain")


@fencepost.task("awaited")
async def awaited():
    record("started awaited")


@fencepost.task("isolated", isolation="process")
def isolated():
    record("started isolated")


@dataclass
class Payment:
    amount: int


@fencepost.task("pay")
def pay(payment: Payment):
    record("paid")
"""
SCRIPT = """
echo started $FENCEPOST_SCHEDULE >> effects
(test -e fixed || sleep 600; echo committed $FENCEPOST_SCHEDULE >> effects) &
"""
COMMAND = "command.argv = ['sh', 'upload.sh', '{name}']"
TARGETS = {
    **{name: f'call.task = "{name}"' for name in ("plain", "awaited", "isolated")},
    "upload": COMMAND.format(name="upload"),
    "sync": COMMAND.format(name="sync") + "\nidempotent = true",
}
SCHEDULE = """
[[schedule]]
namespace = "test"
name = "{name}"
manual = true
retry = {{ attempts = 2, backoff = "0s" }}
{target}
"""


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path, voters=1)
    (tmp_path / "shop.py").write_text(TASKS)
    (tmp_path / "upload.sh").write_text(SCRIPT)
    try:
        made.start("node1")
        made.start("worker", options=["--tasks", "shop"])
        wait_for("the worker", lambda: (made.json("status") or {}).get("workers"))
        yield made
    finally:
        made.stop()


def effects(cluster):
    return Counter((cluster.folder / "effects").read_text().splitlines())


def wait_until_all_are(cluster, state):
    def runs():
        found = cluster.runs()
        return [each["state"] for each in found] == [state] * len(TARGETS) and found

    return {each["schedule"]: each["run_id"] for each in wait_for(f"every run to be {state}", runs)}


def test_it_is_interrupted_and_completes_after_a_rerun(cluster):
    cluster.apply("".join(SCHEDULE.format(name=name, target=target) for name, target in TARGETS.items()))
    for name in TARGETS:
        assert cluster.cli("trigger", f"test/{name}").returncode == 0
    run_ids = wait_until_all_are(cluster, "Quiesced")
    assert effects(cluster) == Counter(f"started {name}" for name in TARGETS)

    assert "ConnectionError: the commit failed" in cluster.cli("show", run_ids["isolated"]).stdout
    shown = " ".join(cluster.cli("show", run_ids["upload"]).stdout.split())
    assert all(part in shown for part in ("sleep (pid ", "make it wait"))

    (cluster.folder / "fixed").touch()
    (cluster.folder / "upload.sh").write_text(SCRIPT + "wait\n")
    for run_id in run_ids.values():
        assert "--succeeded" in cluster.cli("rerun", run_id).stderr
        assert cluster.cli("rerun", run_id, "--succeeded").returncode == 0
    wait_until_all_are(cluster, "Succeeded")
    assert [effects(cluster)[f"committed {name}"] for name in TARGETS] == [1] * len(TARGETS)

    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        job = client.submit("pay", namespace="test", id="1", args={"payment": {"amount": 9, "currency": "USD"}})
        wait_for("`show` to name the field", lambda: "'currency'" in cluster.cli("show", job.status().run_id).stdout)
    assert "paid" not in effects(cluster)
