"""The deployment of "Run an application on one server", with the test in the role of systemd."""

from contextlib import closing

import pytest

import fencepost
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application, commands

pytestmark = pytest.mark.processes

TASKS = """
import os, time
import fencepost

@fencepost.task("export")
def export():
    print("started", file=open("export", "a"), flush=True)
    while not os.path.exists("finish"):
        time.sleep(0.05)

@fencepost.task("checkout")
def checkout():
    pass
"""
WORKER = "fencepost worker --tasks tasks --hand-over"


def test_new_jobs_start_while_a_stopping_worker_finishes_a_long_one(tmp_path):
    units = [line.removeprefix("systemctl restart ") for line in commands("jobs/one-server.md", "4. Deploy")[:-1]]
    cluster = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)
    with (
        running_cluster(tmp_path, workers=0, made=cluster),
        closing(Application(cluster, tmp_path / "shop")) as app,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        app.write({"tasks.py": TASKS})
        secret = app.run_on_voter("fencepost worker add shop --namespaces shop | fencepost join --print-secret").stdout

        def start(unit):
            variables = {"FENCEPOST_WORKER_SECRET": secret.strip(), "FENCEPOST_DATA_DIR": str(app.state / unit)}
            return app.spawn(WORKER, **variables)

        first, *others = units
        stopping = start(first)
        export = client.submit("export", namespace="shop", id="export")
        wait_for("the export", lambda: app.lines("export"))
        for unit in others:
            start(unit)
        wait_for("every worker", lambda: len(app.incarnations()) == len(units))
        stopping.terminate()
        assert client.submit("checkout", namespace="shop", id="cart").wait(HANG_S).state == "Succeeded"
        assert (export.status().state, stopping.poll()) == ("Active", None)
        app.write({"finish": ""})
        assert (export.wait(HANG_S).state, stopping.wait(HANG_S), app.lines("export")) == ("Succeeded", 0, ["started"])
