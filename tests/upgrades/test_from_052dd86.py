"""The procedure of docs/operate/upgrade-from-0.0.1.md, with the real build from git history."""

import re
import shutil
from datetime import datetime

import pytest

from tests.support.debian_python import OnDebiansPython
from tests.support.processes import HANG_S, events, fresh_key, wait_for
from tests.support.releases import release_build
from tests.upgrades.record_052dd86 import HANG, STATEMENT, OldCluster, schedule

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(300)]

SCHEDULES = (
    schedule("tick", '["sh", "-c", "echo $FENCEPOST_SCHEDULED_FOR >> ticks"]', 'overlap = "queue_all"', 'every = "1s"')
    + schedule("lost", HANG)
    + schedule("waiting")
)


class FirstCluster(OnDebiansPython, OldCluster):
    """The worker of 0.0.1 needs `os.pidfd_open` and `os.memfd_create`, which conda-forge's Python lacks."""


def stop(cluster, *names):
    for name in names:
        cluster.processes[name].terminate()
    for name in names:
        assert cluster.processes[name].wait(HANG_S) == 0, cluster.log(name).read_text()
        del cluster.processes[name]


def test_a_cluster_is_migrated_rolled_back_and_migrated_again(tmp_path):
    old = release_build("0.0.1")
    with FirstCluster(tmp_path, old).running() as cluster:
        data = cluster.dir / "data"
        cluster.define(schedule("lost", HANG))
        (lost,) = cluster.lose("lost", survivors=["lost"])
        cluster.define(SCHEDULES)
        cluster.wait_state("tick", "Succeeded")
        cluster.run("freeze")
        wait_for("running jobs to finish", lambda: cluster.json("runs", "--state", "Active") == [])
        stop(cluster, "worker")
        ledger = (data / "worker1" / "ledger.db").read_bytes()
        cluster.run("unfreeze")
        key = fresh_key()
        cluster.run("trigger", "ops/waiting", "--key", key)

        # The wrong order is refused.
        refused = cluster.call("worker", "--config", str(cluster.dir / "worker.toml"))
        assert (refused.returncode, "fencepost migrate" in refused.stderr) == (1, True), refused.stderr
        assert "still running" in cluster.cli("migrate", str(cluster.dir)).stderr
        cluster.kill(*cluster.voters)
        refused = cluster.call("runner", "--config", str(cluster.dir / "node1.toml"))
        assert (refused.returncode, "fencepost migrate" in refused.stderr) == (1, True), refused.stderr

        # Rollback takes a deliberate rename.
        assert cluster.cli("migrate", str(cluster.dir)).returncode == 0
        for name in cluster.voters:
            shutil.rmtree(data / name)
            (data / f"{name}.052dd86").rename(data / name)
        assert cluster.call("runner", "--config", str(cluster.dir / "node1.toml"), program=old).returncode == 1
        for name in cluster.voters:
            (data / name / "raft.db.retired").rename(data / name / "raft.db")
        cluster.start(*cluster.voters, program=old)
        cluster.wait_for_owner()
        assert cluster.wait_state("lost", "Unknown") == lost
        cluster.kill(*cluster.voters)

        cluster.start("worker")
        wait_for("a probe", lambda: events(cluster, "worker", "waiting for an owner before converting the ledger"))
        assert (data / "worker1" / "ledger.db").read_bytes() == ledger
        migrated = cluster.cli("migrate", str(cluster.dir))
        assert migrated.returncode == 0, migrated.stderr
        cluster.start_voters()

        waiting = cluster.wait_state("waiting", "Succeeded")
        assert cluster.cli("trigger", "ops/waiting", "--key", key).returncode == 0
        assert [run["run_id"] for run in cluster.runs("--schedule", "ops/waiting")] == [waiting]
        # The definitions are intact: the first apply only gives them the default window.
        preview = cluster.cli("apply", "-f", str(tmp_path / "schedules.toml"), "--dry-run")
        assert re.findall(r"(?m)^would \w+ \S+: (.*)", preview.stdout) == ["catch_up"] * 3, preview
        for words in (["status"], ["schedules"], ["events"], ["unknown"], ["show", lost], ["why", "ops/tick"]):
            assert cluster.cli(*words).returncode == 0, words

        def attest():
            revision = str(cluster.json("show", lost)["attempts"][0]["row_revision"])
            return cluster.cli("attest", lost, "1", "--row-revision", revision, *STATEMENT, config="recovery.toml")

        assert "alive now" in attest().stderr
        cluster.kill_job(lost)
        wait_for("the worker to report the exit", lambda: attest().returncode == 0)

        # Each second ran once, or is recorded as skipped by the catch-up policy if the downtime exceeded a minute.
        assert cluster.cli("disable", "ops/tick").returncode == 0
        wait_for("the queue to drain", lambda: not {"Pending", "Active"} & {run["state"] for run in cluster.runs()})
        seconds = [datetime.fromisoformat(line).timestamp() for line in (tmp_path / "ticks").read_text().split()]
        skips = cluster.json("runs", "--schedule", "ops/tick", "--state", "Skipped")
        assert {skip["reason"] for skip in skips} <= {"missed_window"}
        assert len(seconds) == len(set(seconds)) == max(seconds) - min(seconds) + 1 - sum(s["count"] for s in skips)
