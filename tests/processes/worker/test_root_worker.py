"""A real worker that runs as root, with and without a default user."""

import json
import os

import pytest

from fencepost.schedules.importing.job import Defaults
from tests.support.imported import run_import
from tests.support.processes import Cluster, events, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch users")]

TASKS = """
import fencepost

@fencepost.task("isolated", isolation="process")
def isolated(run): ...
"""
SCHEDULES = """
[[schedule]]
namespace = "test"
name = "unnamed"
every = "365d"
command.argv = ["sh", "-c", "id -un; echo ${{#TOKEN}}; cat {token} || exit 7"]
command.env = {{ TOKEN = {{ secret = "api" }} }}

[[schedule]]
namespace = "test"
name = "isolated"
every = "365d"
call.task = "isolated"

[[notify]]
namespace = "test"
name = "rule"
on = ["unknown"]
command.argv = ["sh", "-c", "test $(id -un) = nobody && ! cat {token}"]
"""


def doctor_notes(cluster):
    findings = json.loads(cluster.cli("doctor", "--json", "--config", str(cluster.dir / "worker.toml")).stdout)
    return [each["says"].split()[0] for each in findings if "as root" in each["says"]]


def test_a_default_user_keeps_unnamed_jobs_and_notifications_from_roots_files(tmp_path):
    cluster = Cluster(tmp_path, voters=1)
    cluster.forks = False  # `doctor` reads the worker's command line
    config, token = cluster.dir / "worker.toml", cluster.dir / "credentials/recovery.token"
    (tmp_path / "jobs.py").write_text(TASKS)
    (cluster.dir / "secrets/test").mkdir(parents=True)
    (cluster.dir / "secrets/test/api").write_text("12345678")
    (cluster.dir / "secrets/test/api").chmod(0o600)
    config.write_text('users = ["daemon"]\n' + config.read_text())
    try:
        cluster.start_voters()
        cluster.start("worker")
        wait_for("an owner", cluster.owner)
        cluster.apply(SCHEDULES.format(token=token))
        before = cluster.cli("trigger", "test/unnamed", "--wait")
        assert (before.returncode, token.read_text() in before.stdout) == (0, True), "earlier behavior is kept"
        assert [each["why"].split()[0] for each in events(cluster, "worker", "runs_as_root")] == ["jobs"]
        assert doctor_notes(cluster) == ["jobs"]

        cluster.processes["worker"].terminate()
        cluster.processes["worker"].wait()
        config.write_text('default_user = "nobody"\n' + config.read_text())
        cluster.start("worker", options=["--tasks", "jobs"])
        after = cluster.cli("trigger", "test/unnamed", "--wait")
        assert after.returncode != 0
        assert "nobody\n8\n" in after.stdout
        assert f"{token}: Permission denied" in after.stdout + after.stderr
        notified = cluster.cli("notify", "test", "test/rule", "--wait")
        assert notified.returncode == 0, notified.stderr
        assert cluster.cli("trigger", "test/isolated", "--wait").returncode == 0
        assert [each["why"].split()[0] for each in events(cluster, "worker", "runs_as_root")] == ["jobs", "Python"]
        assert doctor_notes(cluster) == ["Python"]
    finally:
        cluster.stop()


def test_an_imported_pipeline_waits_for_a_default_user_and_fails_with_its_first_command(tmp_path):
    cluster = Cluster(tmp_path, voters=1)
    config = cluster.dir / "worker.toml"
    imported = run_import(tmp_path, "@yearly /bin/sh -c 'id -un; exit 3' | cat\n", defaults=Defaults(namespace="test"))
    name = f"test/{imported.only().name}"
    try:
        cluster.start_voters()
        cluster.start("worker")
        wait_for("an owner", cluster.owner)
        cluster.apply(imported.text)
        wait_for("the cause in status", lambda: "default_user" in cluster.cli("status").stdout)
        cluster.processes["worker"].terminate()
        cluster.processes["worker"].wait()
        config.write_text('default_user = "nobody"\n' + config.read_text())
        cluster.start("worker")
        result = cluster.cli("trigger", name, "--wait")
        assert (result.returncode, "nobody" in result.stdout) == (1, True)
    finally:
        cluster.stop()
