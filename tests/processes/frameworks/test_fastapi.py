"""The FastAPI program of `docs/jobs/production.md`, served by uvicorn with several processes."""

import sys
from pathlib import Path

import pytest

from tests.processes.python_tasks.test_tasks import BLOCKS, logs, programs
from tests.support.processes import never_due, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes]


def test_each_job_runs_in_one_of_three_processes(tmp_path: Path) -> None:
    words = [sys.executable, "-m", "uvicorn", "with_fastapi:app", "--workers", "3", "--port", "0"]
    with running_cluster(tmp_path, voters=1) as cluster, programs(cluster, words) as folder:
        wait_for("three processes", lambda: len(cluster.json("status")["workers"]) == 4)
        cluster.apply(never_due(BLOCKS["schedules.toml"]))
        done = cluster.call("trigger", "billing/close-ledger", "--wait")
        assert done.returncode == 0, done.stdout + done.stderr + logs(folder)
        assert logs(folder).count("closing last") == 1
