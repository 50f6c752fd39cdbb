"""Lazy imports and inherited thread contexts, under real workers."""

from contextlib import closing
from uuid import uuid4

import pytest

from fencepost import Client
from tests.support.lazy_app import BOOKING, COMMITTED, SHARED_THREADS, SHOP, read_events
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster
from tests.support.production import Application

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

EMBEDDED = """
import os, signal, sys, time, fencepost, shop.tasks, jobs

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with fencepost.serving(os.environ["WORKER_FILE"]):
    time.sleep(600)
"""
SETTINGS = 'SECRET_KEY, INSTALLED_APPS, ROOT_URLCONF = "test", ["fencepost.django", "shop"], "urls"'
FILES = {
    **SHOP,
    "jobs.py": SHARED_THREADS,
    "embedded.py": EMBEDDED,
    "settings.py": SETTINGS,
    "urls.py": "import jobs\nurlpatterns = []",
}
WORKER = "fencepost worker --config $WORKER_FILE --tasks shop.tasks --tasks jobs"
DJANGO = "python -m django fencepost_worker --settings settings --config $WORKER_FILE"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster")
    with running_cluster(folder, workers=0, made=Cluster(folder, voters=1).set_timing(**STABLE_OWNER)) as running:
        yield running


@pytest.fixture
def app(cluster, tmp_path):
    with closing(Application(cluster, tmp_path)) as made:
        made.write(FILES)
        made.environ["WORKER_FILE"] = str(cluster.dir / "worker.toml")
        yield made


def assert_succeeds(app, task):
    with Client.from_config(app.cluster.dir / "operator.toml") as client:
        status = client.submit(task, namespace="shop", id=uuid4().hex, retry={"attempts": 1}).wait(HANG_S)
    assert status.state == "Succeeded", app.log.read_text()[-3000:]


def stop(worker):
    worker.terminate()
    assert worker.wait(HANG_S) == 0


@pytest.mark.parametrize(
    "line",
    [
        pytest.param(WORKER, id="separate"),
        pytest.param("python embedded.py", id="embedded"),
        pytest.param(DJANGO, marks=pytest.mark.host, id="django"),
    ],
)
def test_the_first_job_has_its_hook_and_no_job_sees_the_context_of_another(app, line):
    worker = app.start_worker(line, PYTHON_THREAD_INHERIT_CONTEXT="1")
    for task in ("book", "book-isolated"):
        assert_succeeds(app, task)
    assert read_events(app.folder) == COMMITTED * 2
    for task in (*["blocking", "async", "forking"] * 2, "isolated"):
        assert_succeeds(app, task)
    stop(worker)


def test_the_command_ignores_the_mode_in_which_every_import_is_lazy(app):
    app.write({"shop/tasks.py": BOOKING.format(imports="import sys, wave, shop.db", call="sys.modules['wave']")})
    worker = app.start_worker(WORKER, PYTHON_LAZY_IMPORTS="all")
    for task in ("book", "book-isolated"):
        assert_succeeds(app, task)
    assert read_events(app.folder) == ["connect", "commit"] * 2
    stop(worker)
    apply = f"-m fencepost apply --tasks shop.tasks --config {app.cluster.dir / 'operator.toml'}"
    assert "shop/vacuum" in app.run(f"python -X lazy_imports=all {apply}").stdout
