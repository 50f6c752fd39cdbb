"""An adopted ledger with remote jobs, commands and a reverted voter. See also `containers/`."""

import shutil

import pytest

from tests.processes.recovery.test_rollback import restart_voter, trigger, wait_for_state
from tests.processes.worker.test_remote_adoption import ENDPOINT, SCHEDULE
from tests.support.instances import share_volume, start_sibling
from tests.support.processes import Cluster, events, running_cluster, wait_for
from tests.support.receiver import write_secret
from tests.support.remote_engines import TOKEN, RemoteService
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

LONG_JOB = command_schedule("long", f"{RECORD_LAUNCH}; echo hello; {WAIT_FOR_RELEASE}", every="365d")


def test_a_remote_job_is_followed_to_its_result(tmp_path, request):
    service = RemoteService(tmp_path)
    request.addfinalizer(service.kill)
    service.start()
    cluster = share_volume(Cluster(tmp_path, voters=1), 'networks = ["127.0.0.0/8"]\n')
    write_secret(cluster.dir, "engine", f"Bearer {TOKEN}", "test")
    with running_cluster(tmp_path, made=cluster.set_timing(contact_s=600)):  # the owner offers it to no other worker
        cluster.apply(ENDPOINT.format(url=service.url) + SCHEDULE.format("job"))
        cluster.cli("trigger", "test/job", "--param", f"place={tmp_path / 'job'}").check_returncode()
        run_id = cluster.runs()[0]["run_id"]
        wait_for("the job", (tmp_path / "job.effects").exists)
        start_sibling(cluster)
        cluster.kill("worker")
        wait_for("the adoption", lambda: events(cluster, "worker2", "attempt_resumed"))
        (tmp_path / "job.go").touch()
        wait_for_state(cluster, run_id, "Succeeded")
    assert (tmp_path / "job.effects").read_text() == "1\n"


def test_a_command_is_adopted_and_reported(tmp_path):
    cluster = share_volume(Cluster(tmp_path, voters=1), "slots = 1\n")
    try:
        cluster.start("node1", "worker")
        cluster.wait_for_owner()
        cluster.apply(LONG_JOB)
        run_id = trigger(cluster, "long")
        wait_for("the job", lambda: launches(tmp_path, "long"))
        start_sibling(cluster)
        cluster.kill("worker")
        wait_for("the adoption", lambda: events(cluster, "worker2", "attempt_resumed"))
        assert wait_for("its output", lambda: cluster.cli("logs", run_id).stdout) == "hello\n"
        # The adopter's only slot is taken, although it lists no attempt.
        assert [each["takes_nothing"] for each in cluster.json("status")["workers"]] == [False, False]
        release_jobs(tmp_path)
        wait_for_state(cluster, run_id, "Succeeded")
        wait_for("the release", lambda: events(cluster, "worker2", "ledger_released"))
        wait_for_state(cluster, trigger(cluster, "long"), "Succeeded")
        assert list(launches(tmp_path, "long").values()) == [1, 1]
    finally:
        release_jobs(tmp_path)
        cluster.kill(*cluster.processes)


def test_an_adopted_ledger_exposes_a_rollback_that_its_adopter_has_not_witnessed(tmp_path, request):
    request.addfinalizer(lambda: release_jobs(tmp_path))
    cluster = share_volume(Cluster(tmp_path, voters=1))
    data, snapshot = cluster.dir / "data" / "node1", tmp_path / "snapshot"

    def revert():
        shutil.rmtree(data)
        shutil.copytree(snapshot, data)
        cluster.start("worker2")
        wait_for("the second instance", lambda: events(cluster, "worker2", "working"))
        cluster.kill("worker")

    with running_cluster(tmp_path, made=cluster):
        cluster.apply(LONG_JOB)
        restart_voter(cluster, lambda: shutil.copytree(data, snapshot))
        trigger(cluster, "long")
        wait_for("the job", lambda: launches(tmp_path, "long"))
        restart_voter(cluster, revert)
        rollback = wait_for("the halt", lambda: cluster.json("status")["rollback"])
        assert rollback["worker"] == events(cluster, "worker2", "ledger_adopted")[0]["instance"]


def test_a_drained_instance_takes_its_ledger_back_and_stays_drained(tmp_path, request):
    request.addfinalizer(lambda: release_jobs(tmp_path))
    with running_cluster(tmp_path, made=share_volume(Cluster(tmp_path, voters=1), "slots = 1\n")) as cluster:
        cluster.apply(LONG_JOB)
        run_id = trigger(cluster, "long")
        wait_for("the job", lambda: launches(tmp_path, "long"))
        start_sibling(cluster)
        cluster.kill("worker")
        wait_for("the adoption", lambda: events(cluster, "worker2", "attempt_resumed"))
        name = events(cluster, "worker2", "ledger_adopted")[0]["instance"]
        cluster.cli("drain", name).check_returncode()
        cluster.start("worker")
        wait_for("the return", lambda: events(cluster, "worker", "attempt_resumed"))
        release_jobs(tmp_path)
        wait_for_state(cluster, run_id, "Succeeded")
        wait_for_state(cluster, later := trigger(cluster, "long"), "Succeeded")
        assert name in cluster.cli("show", run_id).stdout
        assert name not in cluster.cli("show", later).stdout
        assert list(launches(tmp_path, "long").values()) == [1, 1]
