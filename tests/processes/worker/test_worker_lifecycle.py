"""A worker under a platform: repeated signals, restarts, the evidence that survives it, and the autoscaling query."""

import json
import os
import re
import shutil
import signal
import socket
from contextlib import closing, suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import urlopen

import pytest

from fencepost import Client
from fencepost.worker.engine.linux import host
from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

JOBS = """
import logging.config, os, subprocess, threading, time
from pathlib import Path
import fencepost
from fencepost.worker.engine.python_tasks import tasks

tasks.STOP_DEADLINE_S = 0.1
handlers = {"console": {"class": "logging.StreamHandler"}}
logging.config.dictConfig({"version": 1, "handlers": handlers, "root": {"handlers": ["console"], "level": "INFO"}})
leaked = []

@fencepost.task("wait")
@fencepost.task("wait-isolated", isolation="process")
def wait(run):
    print("charged", run.task)
    Path(run.task).touch()
    while not Path("release").exists():
        time.sleep(0.02)
        run.raise_if_cancelled()

@fencepost.task("shell")
@fencepost.task("shell-isolated", isolation="process")
def shell(run):
    subprocess.run(["sh", "-c", f": > {run.task}; exec sleep 600"])

@fencepost.task("fail")
@fencepost.task("fail-isolated", isolation="process")
def fail():
    raise ValueError("declined")

@fencepost.task("hang")
def hang():
    threading.Event().wait()

@fencepost.task("leak")
def leak(run):
    leaked.append(b"x" * (200 << 20))
    wait(run)

@fencepost.task("compute")
def compute():
    while True:
        pass
"""
EMBEDDED = """
import os, signal, sys, time, fencepost, jobs

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with fencepost.serving(os.environ["WORKER_FILE"]):
    time.sleep(600)
"""
SENTRY = """
import functools, json, jobs, sentry_sdk

class ToFile(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with open("events", "a") as file:
                print(json.dumps(event), file=file)

options = {"transport": ToFile, "auto_enabling_integrations": False}  # those take seconds to import
sentry_sdk.init = functools.partial(sentry_sdk.init, "http://key@127.0.0.1/1", **options)
"""
WORKER = "fencepost worker --config $WORKER_FILE --tasks jobs"
each_kind = pytest.mark.parametrize(
    "line", [WORKER, pytest.param("python embedded.py", marks=pytest.mark.exhaustive)], ids=["separate", "embedded"]
)


@pytest.fixture
def app(tmp_path):
    (folder := tmp_path / "cluster").mkdir()
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER)
    with running_cluster(folder, workers=0, made=cluster), closing(Application(cluster, tmp_path / "app")) as made:
        made.write({"jobs.py": JOBS, "embedded.py": EMBEDDED})
        made.environ["WORKER_FILE"] = str(cluster.dir / "worker.toml")
        made.environ.pop("PYTHONUNBUFFERED", None)
        yield made
        made.write({"release": ""})


@pytest.fixture
def submit(app):
    with Client.from_config(app.cluster.dir / "operator.toml") as client:
        yield lambda task, **options: client.submit(task, namespace="shop", id=os.urandom(4).hex(), **options)


def wait_for_log(app, text):
    wait_for(text, lambda: text in app.log.read_text())


def signal_every_process(worker):
    root = host.key_of(worker.pid)
    for key in [root, *sorted(each.key for each in host.descendants(root))]:
        host.send_signal(key, signal.SIGTERM)


def stuck_slots(app):
    findings = json.loads(app.run("fencepost doctor --config $WORKER_FILE --json || true").stdout)
    return [each["verdict"] for each in findings if each["check"] == "stuck_slots"]


@each_kind
def test_tasks_finish_although_every_process_is_signalled_twice(app, submit, line):
    worker = app.start_worker(line, FENCEPOST_TERMINATION_GRACE="5m")
    jobs = {task: submit(task) for task in ("wait", "wait-isolated", "shell", "shell-isolated")}
    wait_for("the tasks", lambda: all((app.folder / task).exists() for task in jobs))
    signal_every_process(worker)
    assert [jobs[task].wait(HANG_S).reason for task in ("shell", "shell-isolated")] == ["interrupted"] * 2
    signal_every_process(worker)
    app.write({"release": ""})
    assert worker.wait(HANG_S) == 0
    assert [jobs[task].status().state for task in ("wait", "wait-isolated")] == ["Succeeded"] * 2


@each_kind
def test_a_failures_record_and_printed_lines_survive_dictconfig_and_sigkill(app, submit, line):
    worker = app.start_worker(line)
    submit("fail").wait(HANG_S)
    submit("wait")
    wait_for("the task", (app.folder / "wait").exists)
    worker.kill()
    assert app.log.read_text().count("failed (raised): raised ValueError: declined") == 1
    assert re.search(r"(?m)^(\[wait \S+ \w{8}\] )?charged wait$", app.log.read_text())


def test_a_worker_exits_once_stuck_tasks_hold_every_slot(app, submit):
    app.cluster.set_timing("worker", drain_s=0.1, flush_s=3)
    worker = app.start_worker(WORKER, FENCEPOST_SLOTS="2", FENCEPOST_EXIT_WHEN_STUCK="true")
    jobs = [submit("hang", run_timeout=1)]
    wait_for_log(app, "task_did_not_stop")
    assert wait_for("the diagnosis", lambda: stuck_slots(app)) == ["note"]
    assert "exiting_for_restart" not in app.log.read_text()
    jobs.append(submit("hang", run_timeout=1))
    assert worker.wait(HANG_S) == 1
    assert [each.status().state for each in jobs] == ["Quiesced"] * 2
    assert stuck_slots(app) == []


@pytest.mark.parametrize(("line", "setting"), [(WORKER, ""), ("python embedded.py", "true")])
def test_by_default_and_in_an_application_only_doctor_fails(app, submit, line, setting):
    worker = app.start_worker(line, FENCEPOST_SLOTS="1", FENCEPOST_EXIT_WHEN_STUCK=setting)
    submit("hang", run_timeout=1)
    assert wait_for("the diagnosis", lambda: stuck_slots(app)) == ["wrong"]
    assert worker.poll() is None
    assert "waiting_for_work" not in app.log.read_text()
    assert ("restart_limits_ignored" in app.log.read_text()) is bool(setting)


def test_a_worker_above_its_memory_limit_finishes_its_tasks_and_exits(app, submit):
    assert "raise max_memory_mib" in app.run(WORKER, status=1, FENCEPOST_MAX_MEMORY_MIB="5").stderr
    assert "such as 512" in app.run(WORKER, status=2, FENCEPOST_MAX_MEMORY_MIB="1G").stderr
    config = Path(app.environ["WORKER_FILE"])
    config.write_text(f"max_memory_mib = 200\n{config.read_text()}")
    app.write({"jobs.py": f"{JOBS}\nthreading.Thread(target=hang).start()"})  # it would keep Python from exiting
    worker, job = app.start_worker(WORKER), submit("leak")
    wait_for_log(app, "exiting_for_restart")
    app.write({"release": ""})
    assert (worker.wait(HANG_S), job.status().state) == (1, "Succeeded")


def test_a_starved_worker_names_its_tasks_and_does_not_blame_the_connection(app, submit):
    app.start_worker(WORKER, FENCEPOST_SLOTS="30")
    for _ in range(30):
        submit("compute")
    wait_for_log(app, "worker_starved")
    assert "task compute, run " in app.log.read_text()
    app.cluster.kill("node1")
    wait_for_log(app, "no contact")
    assert "CPU-bound tasks" in next(line for line in app.lines("log") if "no contact" in line)


@pytest.mark.host
def test_sentry_receives_an_isolated_tasks_exception_and_tags_once(app, submit):
    page = (ROOT / "docs/reference/python-tasks.md").read_text()
    app.write({"reporting.py": SENTRY + re.search(r"(?s)### Sentry.*?```python\n(.*?)```", page)[1]})
    app.start_worker(f"{WORKER} --tasks reporting")
    for task in ("fail", "fail-isolated"):
        submit(task).wait(HANG_S)
    submit("wait-isolated", run_timeout=15).wait(HANG_S)
    events = map(json.loads, app.lines("events"))
    found = [(each["tags"]["task"], each["exception"]["values"][-1]["type"]) for each in events]
    assert found == [("fail", "ValueError"), ("fail-isolated", "ValueError"), ("wait-isolated", "CancelledError")]
    assert app.log.read_text().count(": failed (") == 3


@pytest.mark.host
@pytest.mark.parametrize("options", ["", "thread=False"])
def test_late_gevent_patching_is_refused_with_a_fix_that_works(app, submit, options):
    paths = app.environ["PYTHONPATH"].split(":")
    app.environ["PYTHONPATH"] = ":".join([*paths, *(f"{each}/patchers" for each in paths)])  # see the Makefile
    app.write({"jobs.py": f"from gevent import monkey; monkey.patch_all({options}){JOBS}", "release": ""})
    advice = re.search(r"`(python -m gevent.*?) \.\.\.`", app.run(WORKER, status=2).stderr)[1]
    app.start_worker(WORKER.replace("fencepost worker", advice))
    assert submit("wait").wait(HANG_S).state == "Succeeded"
    assert submit("wait-isolated").wait(HANG_S).state == "Succeeded"


def start_prometheus(app):
    """Scrape the voter, and return the URL for queries."""
    scrape = {
        "job_name": "fencepost",
        "scrape_interval": "1s",
        "authorization": {"credentials_file": str(app.cluster.dir / "credentials/operator.token")},
        "static_configs": [{"targets": [f"127.0.0.1:{app.cluster.base + 201}"]}],
    }
    app.write({"prometheus.yml": json.dumps({"scrape_configs": [scrape]})})
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    app.spawn(f"prometheus --config.file prometheus.yml --storage.tsdb.path data --web.listen-address {address}")
    return f"http://{address}/api/v1/query?query="


@pytest.mark.host
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus (apt-get install prometheus)")
def test_the_advised_query_gives_the_slots_that_a_pool_can_use(app, submit):
    page = (ROOT / "docs/jobs/production.md").read_text()
    url = start_prometheus(app) + quote(re.search(r"(?s)```promql\n(.*?)```", page)[1])

    def slots_needed():
        with suppress(OSError):
            try:
                with urlopen(url, timeout=HANG_S) as response:
                    return [float(each["value"][1]) for each in json.load(response)["data"]["result"]]
            except HTTPError as starting:
                starting.close()

    def expect(situation, slots):
        wait_for(situation, lambda: slots_needed() == [slots])

    expect("an idle pool", 0)
    submit("wait")
    expect("a job without any worker", 1)
    app.start_worker(WORKER, FENCEPOST_SLOTS="2")
    submit("wait")
    wait_for("both tasks", lambda: app.log.read_text().count("charged") == 2)
    expect("full slots, and nothing waiting", 2)
    for _ in range(3):
        submit("wait")
    expect("a backlog", 5)
    for limit in (3, 2):
        app.cluster.apply(f'[[pool]]\nname = "default"\nlimit = {limit}\n')
        expect("a backlog beyond the pool's limit", limit)
    app.write({"release": ""})
    expect("an idle pool again", 0)
