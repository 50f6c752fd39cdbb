"""Voters of 0.6.0 keep a newer worker's report of leftover work as evidence, and change no state for it."""

from contextlib import closing

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, wait_for
from tests.support.production import Application
from tests.support.releases import release_build

pytestmark = [pytest.mark.processes, pytest.mark.exhaustive, pytest.mark.timeout(600)]

JOBS = """
import os, time
from concurrent.futures import ThreadPoolExecutor
import fencepost
from fencepost.worker.engine import tasks

tasks.LEFTOVERS_AFTER_S = 0.1
pool = ThreadPoolExecutor(3)

def wait_for_file(name):
    while not os.path.exists(name):
        time.sleep(0.05)

@fencepost.task("spawn", retry={"attempts": 3})
def spawn():
    name = fencepost.current_run().job_id
    with open("starts", "a") as file:
        print(name, file=file)
    pool.submit(wait_for_file, f"{name}.release")
    wait_for_file("return")
    return 42
"""
REPORT = "the function returned 42, but the run waits for"
NAMES = ("cancelled", "finished", "interrupted")


@pytest.fixture
def app(tmp_path):
    old = release_build("0.6.0")
    cluster = Cluster(tmp_path, init_with=old).set_timing(**STABLE_OWNER)
    try:
        cluster.start(*cluster.voters, program=old)
        wait_for("the voters", lambda: all(map(cluster.is_ready, cluster.voters)))
        with closing(Application(cluster, tmp_path / "app")) as made:
            made.write({"jobs.py": JOBS})
            yield made
    finally:
        cluster.stop()


def test_the_report_is_kept_and_decides_nothing(app):
    cluster = app.cluster

    def attempts(field):
        runs = [wait_for("the run", lambda name=name: cluster.json("show", f"shop/{name}")) for name in NAMES]
        return [attempt[field] for run in runs for attempt in run["attempts"]]

    line = f"fencepost worker --config {cluster.dir}/worker.toml --tasks jobs"
    worker = app.start_worker(line, FENCEPOST_TERMINATION_GRACE="15")
    with Client.from_config(cluster.dir / "operator.toml") as client:
        cancelled, finished, interrupted = (client.submit("spawn", namespace="shop", id=name) for name in NAMES)
        wait_for("the launches", lambda: attempts("state") == ["Accepted"] * 3)
        execution_ids = attempts("execution_id")

        cancelled.cancel()
        app.write({"return": ""})
        wait_for("the reports", lambda: all(REPORT in each for each in attempts("evidence")))
        assert attempts("state") == ["Cancelling", "Accepted", "Accepted"]
        shown = cluster.call("show", "shop/finished", program=release_build("0.6.0")).stdout
        assert REPORT in " ".join(shown.split())

        app.write({"cancelled.release": "", "finished.release": ""})
        assert [each.wait(HANG_S).state for each in (cancelled, finished)] == ["Succeeded", "Succeeded"]
        worker.terminate()
        worker.wait(HANG_S)
        assert (interrupted.status().state, interrupted.status().reason) == ("Quiesced", "interrupted")

    assert REPORT in attempts("evidence")[-1]
    assert attempts("execution_id") == execution_ids
    assert sorted(app.lines("starts")) == list(NAMES)
