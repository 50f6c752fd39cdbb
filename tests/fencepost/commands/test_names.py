"""The name that `jobs` prints works in every command, on a real voter and worker."""

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, Cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("names")]

TASKS = """
from fencepost import task

@task("fail", isolation="process")
def fail(run):
    print("output of", run.job_id)
    raise ValueError("no")
"""
SCHEDULE = (
    '[[schedule]]\nnamespace = "crm"\nname = "digest"\nevery = "1d"\ncommand = { argv = ["echo", "scheduled"] }\n'
)
FAILED_IDS = ("Order-42", "order-43", "a/b c%41", "job:7", "Digest")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("names"), voters=1)
    (made.folder / "tasks.py").write_text(TASKS)
    try:
        made.start_voters()
        made.start("worker", options=["--tasks", "tasks"])
        made.apply(SCHEDULE)
        assert made.cli("trigger", "crm/digest").returncode == 0
        with Client.from_config(made.dir / "operator.toml") as client:
            for job in [client.submit("fail", namespace="crm", id=each) for each in FAILED_IDS]:
                job.wait(HANG_S)
            client.submit("fail", namespace="crm", id="Later", delay=3_600)
            wait_for("the schedule's run", lambda: made.json("runs", "--state", "Succeeded"))
            made.client = client
            yield made
    finally:
        made.stop()


@pytest.mark.parametrize("job_id", FAILED_IDS)
def test_commands_act_on_the_job(cluster, job_id):
    name = f"crm/{job_id}"
    run_id = cluster.client.job(job_id, namespace="crm").status().run_id
    assert name in cluster.cli("jobs").stdout
    assert cluster.json("show", name)["run_id"] == run_id
    assert cluster.json("why", name)["run_id"] == run_id
    assert {each["run_id"] for each in cluster.json("events", "--run", name)} == {run_id}
    assert [each["run_id"] for each in cluster.json("runs", "--schedule", name)] == [run_id]
    assert f"output of {job_id}" in cluster.cli("logs", name).stdout
    assert run_id in cluster.cli("rerun", name).stdout


def test_a_job_that_is_not_due_can_be_shown_and_cancelled(cluster):
    assert cluster.json("show", "crm/Later")["state"] == "Scheduled"
    assert "has no run: it is due at" in cluster.cli("logs", "crm/Later").stderr
    assert cluster.cli("cancel", "crm/Later").returncode == 0
    assert cluster.json("show", "crm/job:Later")["state"] == "Cancelled"


def test_a_name_that_a_schedule_and_a_job_share_needs_a_prefix(cluster):
    assert cluster.json("show", "CRM/DIGEST")["state"] == "Succeeded"
    assert "scheduled" in cluster.cli("logs", "crm/digest").stdout
    cluster.client.submit("fail", namespace="crm", id="digest", delay=3_600)
    for command in ("show", "logs", "cancel", "rerun"):
        done = cluster.cli(command, "crm/digest")
        assert (done.returncode, "write crm/schedule:digest or crm/job:digest" in done.stderr) == (1, True)
    assert cluster.json("show", "crm/job:digest")["state"] == "Scheduled"
    assert 'every = "1d"' in cluster.cli("show", "crm/schedule:digest").stdout
    assert "scheduled" in cluster.cli("logs", "crm/schedule:digest").stdout


def test_a_mistyped_name_points_to_jobs_too(cluster):
    done = cluster.cli("show", "crm/order-44")
    assert (done.returncode, "no schedule or one-off job 'crm/order-44'" in done.stderr) == (1, True)
