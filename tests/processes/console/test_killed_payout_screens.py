"""After a real kill, `status` and `show` say what to do in at most 150 words each."""

import subprocess
import sys

import pytest

from tests.support.attestations import is_attested
from tests.support.processes import ENVIRON, STABLE_OWNER, Cluster, wait_for
from tests.support.screens import on_terminal

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

TASKS = """
import threading

import fencepost


@fencepost.task("payout", idempotent=False)
def payout():
    threading.Event().wait()
"""
SCHEDULE = """
[[schedule]]
namespace = "billing"
name = "payout"
manual = true
required = true
idempotent = false
call.task = "payout"
"""


def read_screen(cluster, *words):
    command = [sys.executable, "-m", "fencepost", *words, "--config", cluster.dir / "operator.toml"]
    return on_terminal(80, lambda: subprocess.run(command, stdout=sys.stdout, env=ENVIRON, check=True))


def test_each_stage_of_the_incident_fits(tmp_path):
    (tmp_path / "shop.py").write_text(TASKS)
    cluster = Cluster(tmp_path).set_timing(**STABLE_OWNER, contact_s=12, poll_s=1)
    screens = []

    def read_screens():
        screens.extend([read_screen(cluster, "status"), read_screen(cluster, "show", run_id)])

    try:
        cluster.start_voters()
        cluster.start("worker", options=("--tasks", "shop"))
        cluster.apply(SCHEDULE)
        assert cluster.cli("trigger", "billing/payout").returncode == 0
        run_id = cluster.runs()[0]["run_id"]
        wait_for("its receipt", lambda: any(each["execution_id"] for each in cluster.json("show", run_id)["attempts"]))
        cluster.kill("worker")
        wait_for("the Unknown run", lambda: cluster.json("unknown"))
        read_screens()
        cluster.start("worker", options=("--tasks", "shop"))
        wait_for("the worker's report", lambda: cluster.json("show", run_id).get("process_exited"))
        read_screens()
        attest = ("attest", run_id, "1", "--attester", "staff", "--statement", "It has stopped", "--evidence", "ps")
        recovery = str(cluster.dir / "recovery.toml")

        def attest_current_revision():
            revision = str(cluster.json("show", run_id)["attempts"][0]["row_revision"])
            return is_attested(cluster.cli(*attest, "--row-revision", revision, config=recovery))

        wait_for("the attestation", attest_current_revision)
        read_screens()
    finally:
        cluster.stop()
    for text in screens:
        assert "`fencepost recover`" in text
        assert len(text.split()) <= 150, text
        assert not [word for word in ("permit", "token", "INCARNATION", "DISK") if word in text]
