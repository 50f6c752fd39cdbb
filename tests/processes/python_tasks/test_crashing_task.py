"""A task that kills its worker uses up only its own attempts."""

import pytest

import fencepost
from tests.support.processes import Cluster, wait_for

pytestmark = pytest.mark.processes

MODULE = """
import os, signal, threading, time
import fencepost

together = threading.Barrier(8)

@fencepost.task("work", idempotent=True)
def work(run):
    if run.attempt < 3:
        together.wait()
    if run.job_id == "culprit":
        os.kill(os.getpid(), signal.SIGKILL)
    if run.attempt < 3:
        threading.Event().wait()
    time.sleep(0.2)  # the work, which a crash beside it would cut off
"""


def test_the_seven_neighbours_finish_and_the_culprit_stops(tmp_path):
    (tmp_path / "crashing_tasks.py").write_text(MODULE)
    cluster = Cluster(tmp_path, voters=1)

    def supervise(jobs):
        if "worker" not in cluster.processes or cluster.processes["worker"].poll() is not None:
            cluster.start("worker", options=["--tasks", "crashing_tasks"])
        states = [job.status().state for job in jobs]
        return set(states) <= {"Succeeded", "Quiesced"} and states

    try:
        cluster.start_voters()
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
            jobs = [
                client.submit("work", namespace="shop", id=name, idempotent=True) for name in ("culprit", *"abcdefg")
            ]
            assert wait_for("every job to finish", lambda: supervise(jobs)) == ["Quiesced", *["Succeeded"] * 7]
            explanation = cluster.json("show", jobs[0].status().run_id)["unknown_because"]
    finally:
        cluster.stop()
    assert "ran out of attempts" in explanation
    assert 'isolation="process"' in explanation
