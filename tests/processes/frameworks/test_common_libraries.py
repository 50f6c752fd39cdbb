"""No run waits, or is interrupted, for the threads and asyncio tasks of common libraries."""

import re
import subprocess
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module

import pytest

from fencepost import Client
from tests.support.processes import ROOT, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

pytestmark = [pytest.mark.processes, pytest.mark.host]

NAME_HELPERS_SOON = """
from fencepost.worker.engine.python_tasks import tasks
tasks.HELPER_AFTER_S = 1
"""


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_POST = do_GET  # noqa: N815 - the base class's name


@pytest.fixture
def stand_ins(tmp_path):
    """Yield the variables that name a local HTTP server and a local Redis."""
    redis, url = import_module("redis"), f"unix://{tmp_path}/r"

    def ping():
        with suppress(redis.ConnectionError), closing(redis.from_url(url)) as client:
            return client.ping()

    argv = ["redis-server", "--port", "0", "--unixsocket", "r", "--save", ""]
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http,
        subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.DEVNULL) as server,
    ):
        threading.Thread(target=http.serve_forever, daemon=True).start()
        try:
            wait_for("Redis", ping)
            yield {"STAND_IN": f"127.0.0.1:{http.server_port}", "REDIS": url}
        finally:
            server.kill()
            http.shutdown()


def test_every_kind_of_task_succeeds_while_its_libraries_keep_running(tmp_path, stand_ins):
    (folder := tmp_path / "cluster").mkdir()
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER)
    with (
        running_cluster(folder, workers=0, made=cluster),
        closing(Application(cluster, tmp_path / "app")) as app,
        Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        app.write({"jobs.py": (ROOT / "tests/support/library_app.py").read_text() + NAME_HELPERS_SOON})
        app.start_worker(f"fencepost worker --config {cluster.dir}/worker.toml --tasks jobs", **stand_ins)
        for task in ("plain", "async", "plain-isolated", "async-isolated"):
            job = client.submit(task, namespace="shop", id=task)
            wait_for(task, lambda job=job: job.status().state not in {"Scheduled", "Pending", "Active"})
            (attempt,) = cluster.json("show", job.status().run_id)["attempts"]
            assert attempt["state"] == "Succeeded", attempt
            threads = re.search(r"returned (\d+)$", attempt["evidence"])
            assert threads, attempt["evidence"]
            assert int(threads[1]) >= 3, "the libraries left too few threads to prove anything"
