"""A standalone worker's health checks, from its first import to its exit."""

import socket
from contextlib import closing
from http.client import HTTPConnection

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

JOBS = """
import contextlib, os, time
from pathlib import Path
import fencepost

def pause(step):
    Path(step).touch()
    while not Path(f"{step}.done").exists():
        time.sleep(0.02)

pause("import")

@fencepost.lifespan
@contextlib.asynccontextmanager
async def resources():
    pause("lifespan")
    yield

@fencepost.task("block")
async def block():
    pause("block")

@fencepost.task("wait")
def wait():
    pause("wait")

@fencepost.task("fork")
def fork():
    if os.fork() == 0:
        pause("fork")
"""
WORKER = "fencepost worker --config $WORKER_FILE --tasks jobs"
READY, NOT_READY = (200, 200), (200, 503)
NO_PAUSES = {"import.done": "", "lifespan.done": ""}


@pytest.fixture
def app(tmp_path):
    made = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)
    with running_cluster(tmp_path, workers=0, made=made), closing(Application(made, tmp_path / "app")) as app:
        app.port = made.base + 401  # the console's, which does not run
        app.environ["WORKER_FILE"] = str(made.dir / "worker.toml")
        app.environ["FENCEPOST_LISTEN_PROBES"] = f"127.0.0.1:{app.port}"
        app.write({"jobs.py": JOBS})
        yield app


def checks(app):
    def status(path):
        with closing(HTTPConnection("127.0.0.1", app.port, timeout=HANG_S)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    return status("/healthz"), status("/readyz")


def reach(app, step):
    wait_for(step, (app.folder / step).exists)


def start(app, task):
    with Client.from_config(app.cluster.dir / "operator.toml") as client:
        client.submit(task, namespace="shop", id=task)
    reach(app, task)


def test_a_worker_is_always_live_and_ready_only_while_it_takes_work(app):
    worker = app.spawn(WORKER)
    for step in ("import", "lifespan"):
        reach(app, step)
        assert checks(app) == NOT_READY
        app.write({f"{step}.done": ""})
    wait_for("readiness", lambda: checks(app) == READY)
    start(app, "wait")
    start(app, "block")
    assert checks(app) == READY
    app.write({"block.done": ""})
    worker.terminate()
    wait_for("the drain", lambda: checks(app) == NOT_READY)
    app.write({"wait.done": ""})
    assert worker.wait(HANG_S) == 0


def test_an_outage_delays_readiness_but_does_not_withdraw_it(app):
    def outages():
        return app.log.read_text().count("no contact with the cluster")

    app.write(NO_PAUSES)
    app.cluster.kill("node1")
    app.spawn(WORKER)
    wait_for("a failed poll", outages)
    assert checks(app) == NOT_READY
    app.cluster.start("node1")
    wait_for("readiness", lambda: checks(app) == READY)
    before = outages()
    app.cluster.kill("node1")
    wait_for("another failed poll", lambda: outages() > before)
    assert checks(app) == READY


def test_a_worker_with_only_a_secret_is_ready_until_its_credential_is_revoked(app):
    app.write(NO_PAUSES)
    secret = app.run_on_voter("fencepost worker add shop | fencepost join --print-secret").stdout.strip()
    app.start_worker("fencepost worker --tasks jobs", FENCEPOST_WORKER_SECRET=secret)
    wait_for("readiness", lambda: checks(app) == READY)
    app.run_on_voter("fencepost credential revoke shop")
    wait_for("the rejection", lambda: checks(app) == NOT_READY)


def test_only_a_running_worker_holds_the_port(app):
    app.write(NO_PAUSES)
    worker = app.start_worker(WORKER)
    assert "another port under [listen] or in FENCEPOST_LISTEN_PROBES" in app.run(WORKER, status=1).stderr
    start(app, "fork")
    worker.kill()
    worker.wait()
    socket.create_server(("127.0.0.1", app.port)).close()


@pytest.mark.host
@pytest.mark.parametrize(
    "line",
    [
        "python -m django fencepost_worker --settings project --config $WORKER_FILE",
        f"python -m gevent.monkey --module {WORKER}",
    ],
)
def test_under_django_and_gevent(app, line):
    app.write({**NO_PAUSES, "project.py": 'import jobs\nINSTALLED_APPS = ["fencepost.django"]\n'})
    paths = app.environ["PYTHONPATH"].split(":")
    app.environ["PYTHONPATH"] = ":".join([*paths, *(f"{each}/patchers" for each in paths)])  # see the Makefile
    worker = app.start_worker(line)
    wait_for("readiness", lambda: checks(app) == READY)
    worker.terminate()
    assert worker.wait(HANG_S) == 0
