"""A remote job outlasts its worker and that worker's disk."""

import shutil

import pytest

from tests.support.processes import STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.receiver import write_secret
from tests.support.remote_engines import TOKEN, RemoteService

pytestmark = pytest.mark.processes

ENDPOINT = """
[[endpoint]]
namespace = "test"
name = "engine"
url = "{url}"
sign_with = []
headers.Authorization.secret = "engine"
"""
SCHEDULE = (
    '[[schedule]]\nnamespace = "test"\nname = "{}"\nmanual = true\nparams.place = {{}}\nremote.endpoint = "engine"\n'
)


def test_another_worker_reports_its_result_and_enforces_cancellations_and_timeouts(tmp_path, request):
    service = RemoteService(tmp_path)
    request.addfinalizer(service.kill)
    service.start()
    cluster = Cluster(tmp_path, voters=1, workers=2).set_timing(**STABLE_OWNER, contact_s=12, poll_s=1)
    for config in cluster.dir.glob("worker*.toml"):
        config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    write_secret(cluster.dir, "engine", f"Bearer {TOKEN}", "test")
    expected = {
        "finishes": ("Succeeded", None),
        "cancelled": ("Cancelled", "stopped_early"),
        "slow": ("Quiesced", "interrupted"),
    }
    with running_cluster(tmp_path, made=cluster):
        cluster.apply(
            ENDPOINT.format(url=service.url) + "".join(map(SCHEDULE.format, expected)) + 'remote.timeout = "5s"'
        )
        for name in expected:
            cluster.cli("trigger", f"test/{name}", "--param", f"place={tmp_path / name}").check_returncode()
        runs = {name: cluster.runs("--schedule", f"test/{name}")[0]["run_id"] for name in expected}
        wait_for("the jobs", lambda: len(list(tmp_path.glob("*.effects"))) == len(runs))
        cluster.kill("worker")
        shutil.rmtree(cluster.dir / "data/worker1")
        cluster.start("worker2")
        (tmp_path / "finishes.go").touch()
        cluster.cli("cancel", runs["cancelled"])

        for name, (state, reason) in expected.items():
            wait_for(state, lambda name=name, state=state: cluster.json("show", runs[name])["state"] == state)
            (attempt,) = cluster.json("show", runs[name])["attempts"]
            assert (attempt["worker"], attempt["reason"]) == ("worker2", reason)
    assert [path.read_text() for path in tmp_path.glob("*.effects")] == ["1\n"] * len(runs)
