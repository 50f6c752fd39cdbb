"""A notification on real processes, while a job that hangs holds the pool's only slot."""

import re

import pytest

from tests.support.processes import Cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = pytest.mark.processes

RULE = """
[[pool]]
name = "default"
limit = 1

[[notify]]
namespace = "test"
name = "on-call"
on = ["overdue"]
command = { argv = ["sh", "-c", "echo $FENCEPOST_SUBJECT >> paged"] }
"""


def test_a_job_that_hangs_does_not_block_its_alert(tmp_path):
    cluster = Cluster(tmp_path, 1, 1)
    (config,) = tmp_path.glob("*/worker.toml")
    config.write_text(re.sub(r"(?m)^slots = \d+", "slots = 1", config.read_text()))
    try:
        cluster.start_voters()
        cluster.start("worker")
        hangs = f"{RECORD_LAUNCH}; {WAIT_FOR_RELEASE}"
        cluster.apply(RULE + command_schedule("hangs", hangs))
        wait_for("its launch", lambda: launches(tmp_path, "hangs"))
        cluster.apply(command_schedule("starved", RECORD_LAUNCH, more='expect = "2s"'))
        paged = tmp_path / "paged"
        assert "test/starved" in wait_for("the alert", lambda: paged.exists() and paged.read_text())
        assert not launches(tmp_path, "starved")
    finally:
        release_jobs(tmp_path)
        cluster.stop()
