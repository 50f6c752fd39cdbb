"""The manual's advice on real gunicorn with `--preload`, `--max-requests` and HUP, configured by secrets."""

import http.client
import json
import os
import signal
from contextlib import closing

import pytest

from tests.support.processes import HANG_S, wait_for
from tests.support.production import PAGE, Application, cluster_with_api, commands, example

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(300)]

JOBS = """
import os, time
from pathlib import Path
import fencepost

def work():
    with open("effects", "a", buffering=1) as file:
        print("start", file=file)
        while not Path("finish").exists():
            time.sleep(0.05)
        print("done", file=file)

@fencepost.task("thread")
def thread():
    work()

@fencepost.task("isolated", isolation="process")
def isolated():
    work()

for each in (thread, isolated):
    fencepost.schedule(f"{os.environ['SHOP_NAMESPACE']}/{each.__name__}", fencepost.call(each), manual=True)
"""
WSGI = """
import json, os
from pathlib import Path
import jobs

def application(environ, start_response):
    start_response("200 OK", [])
    return [json.dumps({"pid": os.getpid(), "effects": Path("effects").read_text().split()}).encode()]
"""
AS_ON_HOST = """
from fencepost.worker.engine.linux import host
host.is_in_host_pid_namespace = lambda: True
"""
"""The tests may run in a container, where a worker stops its isolated tasks before it exits."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with cluster_with_api(tmp_path_factory.mktemp("gunicorn")) as running:
        yield running


class Site(Application):
    def deploy(self, name, options, task, *, is_embedded, as_on_host=False):
        """Start gunicorn and a worker, and in that worker a task that runs until `finish`."""
        self.write({"jobs.py": JOBS, "wsgi.py": WSGI + AS_ON_HOST * as_on_host})
        self.port, variables = self.cluster.base + 402, self.issue(name) | {"SHOP_NAMESPACE": name}
        self.run(commands(PAGE, "3. Apply the schedules at each release")[0], **variables)
        gunicorn = f"gunicorn --preload --bind 127.0.0.1:{self.port} {options} wsgi"
        if is_embedded:
            self.write({"gunicorn.conf.py": example(PAGE, "gunicorn.conf.py")})
            self.gunicorn = self.start_worker(gunicorn, **variables)
        else:
            self.gunicorn = self.spawn(gunicorn, **variables)
            self.start_worker(commands(PAGE, "2. Run a worker")[0], **variables)
        wait_for("gunicorn", lambda: "Booting worker" in self.log.read_text())
        self.run_id = self.trigger(f"{name}/{task}")
        wait_for("the task", lambda: self.lines("effects"))

    def send(self):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=HANG_S)
        connection.request("GET", "/")
        return connection

    def get(self, connection=None):
        with closing(connection or self.send()) as sent:
            return json.load(sent.getresponse())

    def assert_task_runs_once(self):
        self.write({"finish": ""})
        wait_for("the result", lambda: self.cluster.json("show", self.run_id)["state"] not in {"Pending", "Active"})
        assert [each["state"] for each in self.cluster.json("show", self.run_id)["attempts"]] == ["Succeeded"]
        assert self.lines("effects") == ["start", "done"]


@pytest.fixture
def site(cluster, tmp_path):
    with closing(Site(cluster, tmp_path)) as running:
        yield running
        running.write({"finish": ""})


@pytest.mark.gate
def test_a_separate_worker_is_unaffected_by_recycling_and_reloads(site):
    site.deploy("separate", "--workers 2 --max-requests 2", "thread", is_embedded=False)
    responses = [site.get() for _ in range(8)]
    site.gunicorn.send_signal(signal.SIGHUP)
    wait_for("the reload", lambda: "Hang up" in site.log.read_text())
    responses += [site.get() for _ in range(8)]
    assert len({each["pid"] for each in responses}) >= 8
    assert {tuple(each["effects"]) for each in responses} == {("start",)}
    site.assert_task_runs_once()


def test_recycling_hands_an_isolated_task_to_the_next_process(site):
    site.deploy("isolated", "--max-requests 1", "isolated", is_embedded=True)
    responses = [site.get() for _ in range(3)]
    assert len({each["pid"] for each in responses}) == 3
    assert {tuple(each["effects"]) for each in responses} == {("start",)}
    site.assert_task_runs_once()


def test_recycling_serves_nothing_until_an_in_process_task_has_finished(site):
    site.deploy("blocked", "--max-requests 1", "thread", is_embedded=True)
    site.get()
    wait_for("the drain", lambda: "waiting_for_work" in site.log.read_text())
    waiting = site.send()
    site.assert_task_runs_once()
    assert site.get(waiting)["effects"] == ["start", "done"]


@pytest.mark.parametrize("ending", ["exits", "is-killed"])
def test_after_a_reload_the_new_process_reports_the_isolated_task_of_the_old_one(site, ending):
    site.deploy(ending, "", "isolated", is_embedded=True, as_on_host=True)
    old = site.get()["pid"]
    site.gunicorn.send_signal(signal.SIGHUP)
    assert wait_for("the new process", lambda: site.get()["pid"] != old)
    if ending == "is-killed":
        os.kill(old, signal.SIGKILL)
    wait_for("the adoption", lambda: "ledger_adopted" in site.log.read_text())
    site.assert_task_runs_once()
    assert "Unknown" not in {each["to"] for each in site.cluster.json("events", "--run", site.run_id)}
    wait_for("the release", lambda: "ledger_released" in site.log.read_text())


def test_a_reload_serves_requests_while_the_old_process_finishes_its_task(site):
    site.deploy("reloaded", "", "thread", is_embedded=True)
    old = site.get()["pid"]
    site.gunicorn.send_signal(signal.SIGHUP)
    wait_for("the drain", lambda: "waiting_for_work" in site.log.read_text())
    response = site.get()
    assert (response["pid"] != old, response["effects"]) == (True, ["start"])
    site.assert_task_runs_once()
