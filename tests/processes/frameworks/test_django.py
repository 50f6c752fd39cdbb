"""A Django project on PostgreSQL, under `manage.py fencepost_worker` and the documented gunicorn configuration."""

import os
import re
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from bench.peers.postgres import Postgres
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import load_client
from fencepost.models.schedules import TRIGGER_SCHEDULE, ManualBody
from tests.support.processes import ENVIRON, HANG_S, ROOT, fresh_key, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(300)]

SETTINGS = """
import gc, os
gc.disable()  # garbage collection would hide leaked connections
SECRET_KEY = "test"
INSTALLED_APPS = ["shop", "fencepost.django"]
server = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": os.environ["DB"]}
DATABASES = {
    "default": {**server, "CONN_MAX_AGE": None, "OPTIONS": {"application_name": "direct"}},
    "pooled": {**server, "CONN_HEALTH_CHECKS": True, "OPTIONS": {"pool": {"min_size": 1, "max_size": 2}}},
}
"""
MODELS = """
from django.db import models

class Entry(models.Model):
    id = models.AutoField(primary_key=True)
    run = models.TextField()
"""
TASKS = """
from pathlib import Path
from fencepost import serving, task
from shop.models import Entry

@task("blocking")
def blocking(run):
    Entry.objects.using("pooled").exists()
    Entry.objects.create(run=run.id)

@task("async")
async def asynchronous(run):
    await Entry.objects.using("pooled").aexists()
    await Entry.objects.acreate(run=run.id)

@task("isolated", isolation="process")
def isolated(run):
    nested = serving("worker.toml")
    nested.start()
    assert not nested.running
    Entry.objects.create(run=run.id)

@task("slow")
def slow(run):
    Path("started").touch()
    Path("gate").read_text()
    Entry.objects.create(run=run.id)
"""
SCHEDULES = "".join(
    f'[[schedule]]\nnamespace = "shop"\nname = "{name}"\nevery = "365d"\ncall = {{ task = "{name}" }}\n'
    for name in ("blocking", "async", "isolated", "slow")
)
CONNECTIONS = "select count(*) from pg_stat_activity where application_name = 'direct'"


@pytest.fixture
def database():
    with TemporaryDirectory(dir="/tmp") as name:  # must be reachable for the postgres user
        server = Postgres(Path(name))
        try:
            server.start()
            server.query("create table shop_entry (id serial primary key, run text unique)")
            yield server
        finally:
            stop_database(server)


def stop_database(server):
    with suppress(KeyError):
        server.processes.signal("postgres", signal.SIGINT)  # unlike SIGTERM, this disconnects clients
    server.processes.stop()


@pytest.fixture
def cluster(tmp_path):
    with running_cluster(tmp_path, voters=1) as running:
        page = (ROOT / "docs/jobs/production.md").read_text()
        gunicorn = re.search(r"# gunicorn.conf.py\n(.*?)```", page, re.DOTALL)[1].replace(
            "serving(", 'serving("worker.toml", '
        )
        (running.dir / "shop").mkdir()
        for name, text in {
            "settings": SETTINGS,
            "shop/__init__": "",
            "shop/models": MODELS,
            "shop/tasks": TASKS,
            "gunicorn.conf": gunicorn,
        }.items():
            (running.dir / f"{name}.py").write_text(text)
        running.apply(SCHEDULES)
        yield running


def project_environ(cluster, database):
    path = os.pathsep.join([str(ROOT), *(str(Path(each).absolute()) for each in os.environ["PYTHONPATH"].split(":"))])
    return {
        **ENVIRON,
        "PYTHONPATH": path,
        "DJANGO_SETTINGS_MODULE": "settings",
        "DB": str(database.folder),
        "HOME": str(cluster.dir),
    }


@contextmanager
def project(cluster, database, *argv):
    env = project_environ(cluster, database)
    with cluster.log("project").open("wb") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", *argv], cwd=cluster.dir, env=env, stdout=log, stderr=log, start_new_session=True
        )
    try:
        wait_for(
            "the project's worker",
            lambda: (
                process.poll() is not None or any("/" in each["name"] for each in cluster.json("status")["workers"])
            ),
        )
        assert process.poll() is None, cluster.log("project").read_text()
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run_tasks(cluster, names):
    client = http_client(load_client(cluster.dir / "operator.toml"), RetryPolicy(time.monotonic, time.sleep))
    for name in names:
        client.change(TRIGGER_SCHEDULE.call(ManualBody("shop", name, "allow")), fresh_key())
    wait_for(
        "the runs to finish", lambda: not any(cluster.json("runs", "--state", each) for each in ("Pending", "Active"))
    )
    assert {run["state"] for run in cluster.runs()} == {"Succeeded"}, cluster.log("project").read_text()[-3000:]


@pytest.mark.parametrize("rounds", [pytest.param(1, marks=pytest.mark.gate), 5])
def test_connections_stay_flat_and_recover_from_a_database_restart(cluster, database, rounds):
    with project(cluster, database, "django", "fencepost_worker", "--config", "worker.toml") as worker:
        for _ in range(rounds):
            run_tasks(cluster, ["blocking", "async"] * 50)
            wait_for("all connections to close", lambda: database.query(CONNECTIONS) == "0")
        stop_database(database)
        database.start()
        run_tasks(cluster, ["blocking", "async", "isolated"])
        assert database.query("select count(*) from shop_entry") == str(100 * rounds + 3)
        worker.terminate()
        assert worker.wait(HANG_S) == 0


def test_gunicorn_drains_a_running_task_on_sigterm(cluster, database):
    os.mkfifo(cluster.dir / "gate")
    argv = ("gunicorn", "--preload", "--workers=2", "--bind=127.0.0.1:0", "django.core.wsgi:get_wsgi_application()")
    with project(cluster, database, *argv) as gunicorn:
        run_tasks(cluster, ["async", "isolated"])
        cluster.cli("trigger", "shop/slow")
        wait_for("the task to start", (cluster.dir / "started").exists)
        gunicorn.terminate()
        wait_for("the drain", lambda: "waiting_for_work" in cluster.log("project").read_text())
        (cluster.dir / "gate").write_text("go")
        assert gunicorn.wait(HANG_S) == 0
    assert [run["state"] for run in cluster.runs()] == ["Succeeded"] * 3
    assert database.query("select count(*) from shop_entry") == "3"
