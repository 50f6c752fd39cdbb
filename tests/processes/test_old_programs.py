"""Real programs before 0.11.0 beside this release: each is refused or works, and no result is lost."""

import sqlite3
import urllib.error
import urllib.request
from contextlib import closing, contextmanager

import pytest

import fencepost
from fencepost.config.client_file import load_client
from fencepost.runner.management.api.routes import ENDPOINTS
from tests.processes.recovery.test_rollback import trigger, wait_for_state
from tests.support.processes import ROOT, STABLE_OWNER, Cluster, fresh_key, wait_for
from tests.support.releases import release_build
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.gate, pytest.mark.timeout(300)]

JOB = command_schedule("pay", f"{RECORD_LAUNCH}; {WAIT_FOR_RELEASE}", every="365d")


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
        wait_for("the condition", lambda: "is refused: it runs a release before 0.8.0" in cluster.cli("status").stdout)
        release_jobs(tmp_path)
        wait_for_only_success(cluster)

        run_id = trigger(cluster, "pay")
        wait_for("the reason", lambda: "its workers are too old" in cluster.cli("show", run_id).stdout)
        cluster.kill("worker")
        assert cluster.json("show", run_id)["attempts"] == []
        cluster.start("worker")
        wait_for_state(cluster, run_id, "Succeeded")
        assert list(launches(tmp_path, "pay").values()) == [1, 1]


def test_a_worker_of_0_10_cannot_be_told_from_one_of_0_11_and_keeps_working(tmp_path):
    old = release_build("0.10.0")
    with cluster_of(tmp_path, old) as cluster:
        launch_on_old_worker_and_stop_voter(cluster, old)
        cluster.start("node1")
        release_jobs(tmp_path)
        wait_for_only_success(cluster)
        wait_for_state(cluster, trigger(cluster, "pay"), "Succeeded")
        assert list(launches(tmp_path, "pay").values()) == [1, 1]


def test_the_unsent_result_in_a_ledger_of_0_10_arrives(tmp_path):
    def has_stored_result():
        (path,) = cluster.dir.glob("data/*/ledger.db")
        with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
            return db.execute("SELECT 1 FROM attempt WHERE state = 'ended'").fetchone()

    old = release_build("0.10.0")
    with cluster_of(tmp_path, old) as cluster:
        launch_on_old_worker_and_stop_voter(cluster, old)
        release_jobs(tmp_path)
        wait_for("the stored result", has_stored_result)
        cluster.kill("worker")
        cluster.start("node1", "worker")
        wait_for_only_success(cluster)


def test_a_worker_starts_nothing_for_a_voter_of_0_7(tmp_path):
    old = release_build("0.7.0")
    with cluster_of(tmp_path, old) as cluster:
        cluster.start("worker")
        wait_for("the refusal", lambda: "the voters run a release before 0.8.0" in cluster.log("worker").read_text())
        cluster.kill("node1")
        assert not launches(tmp_path, "pay")
        release_jobs(tmp_path)
        cluster.start("node1")
        wait_for_only_success(cluster)


def accepts_min_version(config, endpoint):
    """Return whether a route of an old voter fails to reject the parameter, and so would act on the request."""
    url = f"{config.management_urls[0]}{endpoint.path.replace('{', '').replace('}', '')}?min_version=11"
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


def test_clients_refuse_a_voter_of_0_10_and_change_nothing(tmp_path):
    old = release_build("0.10.0")
    with cluster_of(tmp_path, old) as cluster:
        for command in (["status"], ["runs"], ["trigger", "test/pay"], ["delete", "test/pay"]):
            done = cluster.cli(*command)
            assert (done.returncode, done.stdout) == (1, "")
            assert "the voters run a release before 0.11.0" in done.stderr
        client = fencepost.Client.from_config(cluster.dir / "operator.toml", timeout=2)
        with client, pytest.raises(fencepost.NotDone, match=r"before 0\.11\.0"):
            client.submit("pay", namespace="test", id="order")
        configs = [load_client(cluster.dir / f"{role}.toml") for role in ("operator", "recovery")]
        assert [each.path for each in ENDPOINTS for config in configs if accepts_min_version(config, each)] == []
        assert cluster.call("runs", "--json", program=old).stdout.count('"scheduled_for"') == 1
        assert "test/pay" in cluster.call("schedules", program=old).stdout


def test_a_client_of_0_11_edits_by_name_and_prunes_only_with_a_set(tmp_path):
    old = release_build("0.11.0")
    (tmp_path / "other.toml").write_text(command_schedule("other", "true", every="365d"))
    with cluster_of(tmp_path, ROOT) as cluster:
        cluster.call("apply", "-f", "job.toml", program=old).check_returncode()
        cluster.call("apply", "-f", "other.toml", program=old).check_returncode()
        refused = cluster.call("apply", "-f", "other.toml", "--prune", "--yes", program=old)
        assert (refused.returncode, "add --set NAME" in refused.stderr) == (1, True)
        assert [each.get("source_name") for each in cluster.json("schedules")] == [None, "job.toml"]
        cluster.call("apply", "-f", "other.toml", "--set", "s", "--prune", "--yes", program=old).check_returncode()
        assert len(cluster.json("schedules")) == 2


def test_a_client_applies_and_prunes_a_file_with_a_voter_of_0_11(tmp_path):
    (tmp_path / "other.toml").write_text(command_schedule("other", "true", every="365d"))
    with cluster_of(tmp_path, release_build("0.11.0")) as cluster:
        cluster.call("apply", "-f", "other.toml", "--prune", "--yes").check_returncode()
        assert [each["name"] for each in cluster.json("schedules")] == ["other"]


def test_a_client_and_a_worker_work_with_a_voter_of_0_11(tmp_path):
    with cluster_of(tmp_path, release_build("0.11.0")) as cluster:
        release_jobs(tmp_path)
        cluster.start("worker")
        wait_for_only_success(cluster)
        wait_for_state(cluster, trigger(cluster, "pay"), "Succeeded")
        assert list(launches(tmp_path, "pay").values()) == [1, 1]
        assert cluster.cli("backup", "--into", str(tmp_path)).returncode == 0
