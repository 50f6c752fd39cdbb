"""An in-process task whose worker is killed, under each setting of `idempotent`."""

import pytest

import fencepost
from tests.support.processes import Cluster, events, wait_for

pytestmark = pytest.mark.processes

MODULE = """
import threading
from pathlib import Path
import fencepost

def work(run):
    with Path(__file__).with_name("starts").open("a") as file:
        print(run.task, run.attempt, file=file)
    if run.attempt == 1:
        threading.Event().wait()

fencepost.task("harmless", idempotent=True)(work)
fencepost.task("payment", idempotent=False, retry={"attempts": 3})(work)
fencepost.task("undeclared", retry={"attempts": 3})(work)
fencepost.task("mistyped", timeout="1h30")(work)
"""


def test_the_successor_has_only_the_idempotent_task_retried(tmp_path):
    (tmp_path / "killed_tasks.py").write_text(MODULE)
    starts, options = tmp_path / "starts", ["--tasks", "killed_tasks"]
    cluster = Cluster(tmp_path, voters=1)
    try:
        cluster.start_voters()
        cluster.start("worker", options=options)
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:

            def submit(name, **settings):
                return client.submit(name, namespace="shop", id=name, retry={"attempts": 3}, **settings)

            harmless = submit("harmless", idempotent=True)
            payment = submit("payment", idempotent=True)  # this process cannot see the declaration; the permit has it
            undeclared = submit("undeclared", on_unknown="prove")
            wait_for("three starts", lambda: starts.exists() and len(starts.read_text().splitlines()) == 3)
            cluster.kill("worker")
            cluster.start("worker", options=options)
            wait_for("the retry", lambda: harmless.status().state == "Succeeded")
            assert {payment.status().state, undeclared.status().state} <= {"Unknown", "Quiesced"}
    finally:
        cluster.stop()
    assert sorted(starts.read_text().splitlines()) == ["harmless 1", "harmless 2", "payment 1", "undeclared 1"]
    invalid = events(cluster, "worker", "invalid_task_setting")
    assert [each["why"].partition(",")[0] for each in invalid] == ["task mistyped has an invalid setting"] * 2
