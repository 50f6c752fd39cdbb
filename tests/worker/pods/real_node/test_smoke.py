"""Pods work on a real kubelet."""

import pytest

from tests.support.processes import wait_for

pytestmark = [pytest.mark.host, pytest.mark.real_node]


def test_each_pod_starts_once_and_gets_its_result_across_a_worker_crash(jobs):
    waits = "echo started; until [ -e /host/go ]; do sleep 0.2; done"
    succeeds, fails = jobs.trigger("succeeds", f"{waits}; echo done"), jobs.trigger("fails", f"{waits}; exit 3")
    wait_for("both containers", lambda: jobs.starts(succeeds) and jobs.starts(fails))
    jobs.cluster.kill("worker")
    jobs.cluster.start("worker")
    (jobs.host / "go").touch()

    for run_id, state, code in ((succeeds, "Succeeded", 0), (fails, "Failed", 3)):
        assert [attempt["exit_code"] for attempt in jobs.wait_for_state(run_id, state)["attempts"]] == [code]
    wait_for("the pods to be deleted", lambda: not jobs.pods())
    assert wait_for("the saved log", lambda: jobs.cluster.cli("logs", succeeds).stdout) == "started\ndone\n"
    assert jobs.starts(succeeds) == jobs.starts(fails) == [(1, "job")]
