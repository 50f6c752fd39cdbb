"""Real programs of earlier releases beside this release: each is refused or works, and no result is lost."""

import sqlite3
import urllib.error
import urllib.request
from contextlib import closing, contextmanager
from unittest.mock import patch

import pytest

import fencepost
from fencepost.config.client_file import load_client
from fencepost.runner.management.api.routes import ENDPOINTS
from fencepost.worker import task_policy
from tests.processes.recovery.test_rollback import trigger, wait_for_state
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, fresh_key, running_cluster, wait_for
from tests.support.releases import release_build
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.gate]

JOB = command_schedule("pay", f"{RECORD_LAUNCH}; {WAIT_FOR_RELEASE}", every="365d")
SHOP = """
import time
import fencepost

@fencepost.task("sync")
def sync(n: int) -> int:
    for text in (f"({n}", ")"):
        with open("calls", "a") as calls:
            calls.write(text)
        time.sleep(0.05)  # an overlapping call would write now
    return n * n
"""


@contextmanager
def cluster_of(folder, build):
    """Run a voter of a build, on which that build's CLI has triggered `JOB`."""
    cluster = Cluster(folder, voters=1, init_with=build).set_timing(poll_s=0.5, **STABLE_OWNER)
    (folder / "job.toml").write_text(JOB)
    try:
        cluster.start("node1", program=build)
        wait_for("the apply", lambda: cluster.call("apply", "-f", "job.toml", program=build).returncode == 0)
        cluster.call("trigger", "test/pay", program=build).check_returncode()
        yield cluster
    finally:
        release_jobs(folder)
        cluster.stop()


def launch_on_old_worker_and_stop_voter(cluster, build):
    cluster.start("worker", program=build)
    wait_for("the launch", lambda: launches(cluster.folder, "pay"))
    cluster.kill("node1")


def wait_for_only_success(cluster):
    (run,) = cluster.runs("--schedule", "test/pay")
    wait_for_state(cluster, run["run_id"], "Succeeded")
    assert launches(cluster.folder, "pay").total() == 1


def test_a_worker_of_0_7_reports_its_result_and_gets_no_more_work(tmp_path):
    old = release_build("0.7.0")
    with cluster_of(tmp_path, old) as cluster:
        launch_on_old_worker_and_stop_voter(cluster, old)
        cluster.start("node1")
        release_jobs(tmp_path)
        wait_for_only_success(cluster)

        run_id = trigger(cluster, "pay")
        wait_for("the reason", lambda: "upgrade Fencepost on worker" in cluster.cli("show", run_id).stdout)
        cluster.kill("worker")
        assert cluster.json("show", run_id)["attempts"] == []
        cluster.start("worker")
        wait_for_state(cluster, run_id, "Succeeded")
        assert list(launches(tmp_path, "pay").values()) == [1, 1]


def test_a_worker_of_0_11_reports_its_result(tmp_path):
    old = release_build("0.11.0")
    with cluster_of(tmp_path, old) as cluster:
        launch_on_old_worker_and_stop_voter(cluster, old)
        cluster.start("node1")
        release_jobs(tmp_path)
        wait_for_only_success(cluster)
        wait_for_state(cluster, trigger(cluster, "pay"), "Succeeded")
        assert list(launches(tmp_path, "pay").values()) == [1, 1]


def test_a_worker_of_0_12_gets_no_command_that_it_would_run_wrongly(tmp_path):
    settings = {"piped": "pipefail = true", "unprivileged": 'user = "@unprivileged"', "plain": ""}
    made = Cluster(tmp_path, voters=1).set_timing(poll_s=0.5, **STABLE_OWNER)
    with running_cluster(tmp_path, workers=0, made=made) as cluster:
        cluster.apply(
            "".join(command_schedule(name, RECORD_LAUNCH, every="365d") + key for name, key in settings.items())
        )
        *newer, plain = (trigger(cluster, name) for name in settings)
        cluster.start("worker", program=release_build("0.12.0"))
        wait_for_state(cluster, plain, "Succeeded")  # the other two were due first
        assert [cluster.json("show", each)["attempts"] for each in newer] == [[], []]
        assert [launches(tmp_path, name).total() for name in settings] == [0, 0, 1]


def test_a_worker_of_0_12_obeys_a_groups_limit_and_leaves_jobs_that_store_a_result(tmp_path):
    (tmp_path / "shop.py").write_text(SHOP)
    made = Cluster(tmp_path, voters=1).set_timing(poll_s=0.5, **STABLE_OWNER)
    with (
        running_cluster(tmp_path, workers=0, made=made) as cluster,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        cluster.apply('[[pool]]\nname = "default"\nper_group = { limit = 1 }\n')
        with patch.dict(task_policy._policies, sync=task_policy.TaskPolicy(store_result=True)):
            asking = client.submit("sync", args={"n": 9}, namespace="test", id="asks")
        grouped = {str(n): fencepost.NewJob("sync", {"n": n}) for n in range(4)}
        jobs = client.submit_many(grouped, namespace="test", group="a")
        cluster.start("worker", program=release_build("0.12.0"), options=["--tasks", "shop"])
        assert [job.wait(HANG_S).state for job in jobs.values()] == ["Succeeded"] * 4
        assert (tmp_path / "calls").read_text() == "(0)(1)(2)(3)"
        with pytest.raises(fencepost.ResultUnavailable, match="no result"):
            jobs["0"].result()
        assert "upgrade Fencepost on worker" in asking.status().cannot_start
        cluster.kill("worker")
        cluster.start("worker", options=["--tasks", "shop"])
        assert asking.result(HANG_S) == 81


@pytest.mark.parametrize("release", [pytest.param("0.10.0", marks=pytest.mark.exhaustive), "0.11.0"])
def test_the_unsent_result_in_an_old_ledger_arrives(tmp_path, release):
    def has_stored_result():
        (path,) = cluster.dir.glob("data/*/ledger.db")
        with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
            return db.execute("SELECT 1 FROM attempt WHERE state = 'ended'").fetchone()

    old = release_build(release)
    with cluster_of(tmp_path, old) as cluster:
        launch_on_old_worker_and_stop_voter(cluster, old)
        release_jobs(tmp_path)
        wait_for("the stored result", has_stored_result)
        cluster.kill("worker")
        cluster.start("node1", "worker")
        wait_for_only_success(cluster)


def accepts_min_version(config, endpoint):
    """Return whether a route of an old voter fails to reject the parameter, and so would act on the request."""
    url = f"{config.management_urls[0]}{endpoint.path.replace('{', '').replace('}', '')}?min_version=12"
    headers = {"Authorization": f"Bearer {config.token.decode()}", "Idempotency-Key": fresh_key()}
    body = b"{}" if endpoint.method == "POST" else None
    request = urllib.request.Request(url, body, headers | {"Content-Type": "application/json"})
    try:
        urllib.request.urlopen(request).close()
    except urllib.error.HTTPError as error:
        with error:
            is_closed = error.code == 403 or b"serves no such path" in (problem := error.read())
            return not is_closed and b"'min_version' is unknown" not in problem
    return True


def test_clients_refuse_a_voter_of_0_11_and_change_nothing(tmp_path):
    old = release_build("0.11.0")
    with cluster_of(tmp_path, old) as cluster:
        for command in (["status"], ["runs"], ["trigger", "test/pay"], ["delete", "test/pay"]):
            done = cluster.cli(*command)
            assert (done.returncode, done.stdout) == (1, "")
            assert "runs a release before 0.12.0" in done.stderr
        client = fencepost.Client.from_config(cluster.dir / "operator.toml", timeout=2)
        with client, pytest.raises(fencepost.NotDone, match=r"before 0\.12\.0"):
            client.submit("pay", namespace="test", id="order")
        configs = [load_client(cluster.dir / f"{role}.toml") for role in ("operator", "recovery")]
        assert [each.path for each in ENDPOINTS for config in configs if accepts_min_version(config, each)] == []
        assert cluster.call("runs", "--json", program=old).stdout.count('"scheduled_for"') == 1
        assert "test/pay" in cluster.call("schedules", program=old).stdout
