"""Shared resources and leftover work, under real workers."""

import json
import re
import shutil
import threading
from contextlib import closing
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

JOBS = """
import asyncio, contextlib, os, threading, time
from pathlib import Path
import fencepost
from fencepost.worker.engine.python_tasks import tasks

tasks.LEFTOVERS_AFTER_S = 0.1
loop = None

def note(event):
    with open("events", "a") as file:
        print(event, file=file)

@fencepost.lifespan
@contextlib.asynccontextmanager
async def shared():
    global loop
    if Path("broken").exists():
        raise ConnectionError("the database is down")
    note("enter")
    while Path("slow").exists():
        await asyncio.sleep(0.02)
    loop = asyncio.get_running_loop()
    helper = await asyncio.create_subprocess_exec("sleep", "600")
    waiting = asyncio.create_task(helper.wait())
    yield
    helper.terminate()
    await waiting
    note("leave")

@fencepost.task("use")
@fencepost.task("use-isolated", isolation="process")
async def use():
    assert loop is asyncio.get_running_loop()
    note("task")

@fencepost.task("blocking-isolated", isolation="process")
def blocking():
    asyncio.run_coroutine_threadsafe(use(), loop).result(60)

@fencepost.task("sync", retry={"attempts": 3})
def sync():
    threading.Thread(target=time.sleep, args=(600,), name="metrics", daemon=True).start()
    raise ConnectionError("busy")

@fencepost.task("spawn")
async def spawn():
    await asyncio.create_subprocess_exec("sh", "-c", "until [ -e release ]; do sleep 0.1; done")
    return 42

@fencepost.task("mail")
async def mail():
    asyncio.create_task(asyncio.sleep(600))
    return "queued"
"""
EMBEDDED = """
import os, signal, sys, time, fencepost, jobs

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with fencepost.serving(os.environ["WORKER_FILE"]):
    time.sleep(600)
"""
DJANGO = {
    "settings.py": 'SECRET_KEY, INSTALLED_APPS = "test", ["fencepost.django", "shop"]',
    "shop/__init__.py": "",
    "shop/tasks.py": "import jobs",
}
WORKER = "fencepost worker --config $WORKER_FILE --tasks jobs"
IN_APPLICATION = pytest.param("python embedded.py", marks=pytest.mark.exhaustive, id="embedded")
IN_DJANGO = pytest.param(
    "python -m django fencepost_worker --settings settings --config $WORKER_FILE", marks=pytest.mark.host, id="django"
)


@pytest.fixture
def app(tmp_path):
    (folder := tmp_path / "cluster").mkdir()
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER)
    with running_cluster(folder, workers=0, made=cluster), closing(Application(cluster, tmp_path / "app")) as made:
        made.write({"jobs.py": JOBS, "embedded.py": EMBEDDED, "events": "", **DJANGO})
        made.environ["WORKER_FILE"] = str(cluster.dir / "worker.toml")
        made.environ["OPERATOR"] = str(cluster.dir / "operator.toml")
        yield made
        made.write({"release": ""})


@pytest.fixture
def submit(app):
    with Client.from_config(app.cluster.dir / "operator.toml") as client:
        yield lambda task, **options: client.submit(task, namespace="shop", id=options.pop("id", task), **options)


def events(app):
    return (app.folder / "events").read_text().split()


@pytest.mark.gate
@pytest.mark.parametrize("line", [pytest.param(WORKER, id="separate"), IN_APPLICATION, IN_DJANGO])
def test_a_worker_enters_once_and_each_isolated_process_has_its_own(app, submit, line):
    worker = app.start_worker(line)
    for number, task in enumerate(("use", "use", "use-isolated", "blocking-isolated")):
        assert submit(task, id=str(number)).wait(HANG_S).state == "Succeeded"
    worker.terminate()
    assert worker.wait(HANG_S) == 0
    assert events(app) == ["enter", "task", "task", *["enter", "task", "leave"] * 2, "leave"]


@pytest.mark.parametrize("line", [pytest.param(WORKER, id="separate"), IN_APPLICATION, IN_DJANGO])
def test_a_failure_on_entry_stops_the_worker_with_its_traceback(app, line):
    app.write({"broken": ""})
    assert 'raise ConnectionError("the database is down")' in app.run(line, status=1).stderr


def test_a_failure_on_entry_does_not_call_an_isolated_task(app, submit):
    app.start_worker(WORKER)
    wait_for("the entry", lambda: events(app))
    app.write({"broken": ""})
    job = submit("use-isolated")
    wait_for("the failure", lambda: "database is down" in fencepost(app, "show shop/use-isolated || true"))
    (app.folder / "broken").unlink()
    assert job.wait(HANG_S).state == "Succeeded"
    assert events(app).count("task") == 1


def test_sigterm_stops_a_worker_whose_lifespan_hangs(app):
    app.write({"slow": ""})
    worker = app.spawn(WORKER)
    wait_for("the entry", lambda: events(app))
    worker.terminate()
    assert worker.wait(HANG_S) == 0


def test_only_a_worker_enters_it(app):
    app.write({"jobs.py": f'{JOBS}\nfencepost.schedule("shop/nightly", "use", cron="0 3 * * *")'})
    app.run("fencepost validate --tasks jobs && fencepost apply --tasks jobs --config $OPERATOR")
    assert events(app) == []


def fencepost(app, arguments):
    return " ".join(app.run_on_voter(f"fencepost {arguments}").stdout.split())


@pytest.mark.parametrize("line", [pytest.param(WORKER, id="separate"), IN_APPLICATION])
def test_leftover_work_is_explained_and_a_shutdown_keeps_the_result(app, submit, line):
    worker = app.start_worker(line, FENCEPOST_TERMINATION_GRACE="4")
    jobs = [submit("sync"), submit("spawn")]
    mail = submit("mail")
    raised = "the function raised ConnectionError: busy, but the run waits for thread metrics; start shared helpers in"
    wait_for("the reports", lambda: fencepost(app, "status || true").count("with leftover work") == 3)
    assert raised in fencepost(app, "status || true")
    worker.terminate()
    worker.wait(HANG_S)
    shown = fencepost(app, "show shop/sync"), fencepost(app, "show shop/spawn")
    assert raised in shown[0]
    assert "the function returned 42, but the run waits for process" in shown[1]
    assert (mail.status().state, mail.status().reported_result) == ("Quiesced", "succeeded")
    if line == WORKER:
        assert [(each.status().state, each.status().reason) for each in jobs] == [("Quiesced", "interrupted")] * 2
        assert "the function had raised, but work that it started" in shown[0]
        assert "The work may be complete" in shown[1]
        assert "ignored the stop request" not in "".join(shown)


@pytest.fixture
def site(tmp_path):
    (tmp_path / "index.html").write_text("<script>document.title = 6 * 7</script>")
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


BROWSER = """
import contextlib, os, fencepost
from playwright.async_api import async_playwright

browser = None

async def launch():
    global browser
    playwright = await async_playwright().start()
    browser = await playwright.chromium.launch(executable_path=os.environ["CHROMIUM"])
    print("launched")
    return playwright

@contextlib.asynccontextmanager
async def chromium():
    playwright = await launch()
    yield
    await browser.close()
    await playwright.stop()
    print("closed")

if os.environ["SHARED_BY"] == "lifespan":
    fencepost.lifespan(chromium)

@fencepost.task("title")
@fencepost.task("title-isolated", isolation="process")
async def title(url: str):
    if browser is None:
        await launch()
    async with await browser.new_page() as page:
        await page.goto(url)
        return await page.title()
"""


@pytest.mark.host
@pytest.mark.parametrize("shared_by", ["lifespan", "first task"])
def test_tasks_share_a_playwright_browser(app, submit, site, shared_by):
    app.write({"jobs.py": BROWSER})
    del app.environ["TMPDIR"]  # too long for the path of a socket
    worker = app.start_worker(WORKER, CHROMIUM=shutil.which("chromium"), SHARED_BY=shared_by)
    for number, task in enumerate(("title", "title", "title-isolated")):
        assert submit(task, id=str(number), args={"url": site}).wait(HANG_S).state == "Succeeded"
        assert "returned '42'" in fencepost(app, f"show shop/{number}")
    worker.terminate()
    assert worker.wait(HANG_S) == 0
    printed = [line.rpartition("] ")[2] for line in app.log.read_text().splitlines()]  # without a task's label
    assert (printed.count("launched"), printed.count("closed")) == (1, shared_by == "lifespan")


@pytest.mark.host
def test_the_manuals_shared_http_client(app, submit, site):
    del app.environ["SSL_CERT_FILE"]  # httpx rejects an empty one
    page = (ROOT / "docs/reference/python-tasks.md").read_text()
    app.write({"jobs.py": re.search(r"## Shared resources.*?```python\n(.*?)```", page, re.DOTALL)[1]})
    app.start_worker(WORKER, NO_PROXY="127.0.0.1")
    assert submit("pages.check", args={"url": site}).wait(HANG_S).state == "Succeeded"
    test = f"""
import fencepost, jobs
with fencepost.testing.Client() as client:
    print(client.submit("pages.check", namespace="shop", id="a", args={{"url": {json.dumps(site)}}}).wait().state)
print(jobs.http.is_closed)
"""
    app.write({"test.py": test})
    assert app.run("python test.py", NO_PROXY="127.0.0.1").stdout.split() == ["Succeeded", "True"]
