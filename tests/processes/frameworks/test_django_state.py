"""Django's per-thread state belongs to one attempt, in every kind of worker. The cache is a real memcached."""

import subprocess
import sys
from contextlib import closing, suppress
from importlib import import_module

import pytest

import fencepost
from tests.support.django_state import import_path
from tests.support.processes import ENVIRON, HANG_S, STABLE_OWNER, Cluster, free_base_port, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes]

SETTINGS = """
import gc, os
gc.disable()  # garbage collection would hide leaked connections
SECRET_KEY = "test"
INSTALLED_APPS = ["shop", *os.environ["APPS"].split()]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
CACHES = {"default": {"BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache", "LOCATION": os.environ["CACHE"]}}
"""
TASKS = """
import os

from asgiref.sync import async_to_sync, sync_to_async
from django.core.cache import cache, caches
from django.db import connections
from django.utils import timezone, translation

import fencepost

kept_alive = []  # so that only `close` can close a connection

def use_at_startup():
    cache.get("warm")
    connections["default"]
    translation.activate("de")
    timezone.activate("Europe/Berlin")

use_at_startup()

def claim(client, n):
    assert vars(client).setdefault("job", n) == n, f"{client} is shared"
    kept_alive.append(client)

def begin(n):
    assert translation.get_language() != "fr", "another attempt's language"
    assert timezone.get_current_timezone_name() != "Europe/Paris", "another attempt's time zone"
    translation.activate("fr")
    timezone.activate("Europe/Paris")
    if "SHARES_DATABASE" not in os.environ:
        claim(connections["default"], n)

def serve(n):
    with open("served", "a") as file:
        file.write(f"{n // 2}\\n")

def pay(n: int):
    begin(n)
    if cache.add(f"once-{n // 2}", 1):
        serve(n)
    cache.set(f"iban-{n}", f"IBAN{n}")
    assert cache.get(f"iban-{n}") == f"IBAN{n}"
    claim(caches["default"], n)

async def pay_async(n: int):
    begin(n)
    if await cache.aadd(f"once-{n // 2}", 1):
        serve(n)
    await cache.aset(f"iban-{n}", f"IBAN{n}")
    assert await cache.aget(f"iban-{n}") == f"IBAN{n}"
    claim(caches["default"], n)

# These adapters reveal inherited state that asgiref hides from the attempt's own thread.
@fencepost.task("to-sync")
def to_sync(n: int):
    async_to_sync(pay_async)(n)

@fencepost.task("to-async")
async def to_async(n: int):
    await sync_to_async(pay)(n)

@fencepost.task("isolated", isolation="process")
def isolated(n: int):
    pay(n)

@fencepost.task("isolated-async", isolation="process")
async def isolated_async(n: int):
    await pay_async(n)

fencepost.task("plain")(pay)
fencepost.task("async")(pay_async)
"""
LOAD = "import django\ndjango.setup()\nimport shop.tasks\n"
EMBED = f"""{LOAD}
import signal, sys, threading, fencepost

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with fencepost.serving("worker.toml"):
    threading.Event().wait()
"""
EMBED_ASYNC = f"""{LOAD}
import asyncio, signal, fencepost

async def main():
    shop.tasks.use_at_startup()
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with fencepost.serving("worker.toml"):
        await stop.wait()

asyncio.run(main())
"""
TEST = f"""{LOAD}
import asyncio, sys, fencepost.testing
from django.core.cache import caches

async def run_async(n, task):
    job = await fencepost.testing.AsyncClient().submit(task, args={{"n": n}}, namespace="shop", id="a")
    return await job.wait()

async def main(jobs):
    return await asyncio.gather(*(run_async(n, task) for n, task in jobs))

own, jobs = caches["default"], list(enumerate(sys.argv[1:]))
client = fencepost.testing.Client()
done = [client.submit(task, args={{"n": n}}, namespace="shop", id=str(n)).wait() for n, task in jobs[::2]]
done += asyncio.run(main(jobs[1::2]))
assert {{each.state for each in done}} == {{"Succeeded"}}
assert caches["default"] is own
assert shop.tasks.translation.get_language() == "de"
"""
WORKER = ["-m", "fencepost", "worker", "--config", "worker.toml", "--tasks"]
WORKERS = {
    "manage": ["-m", "django", "fencepost_worker", "--config", "worker.toml"],
    "worker": [*WORKER, "fencepost.django"],
    "without-app": [*WORKER, "load"],
    "embedded": ["-c", EMBED],
    "embedded-async": ["-c", EMBED_ASYNC],
}
IN_PROCESS = [task for task in ("plain", "async", "to-sync", "to-async") for _ in range(16)]
"""Two consecutive jobs pay each customer."""
ISOLATED = ["isolated", "isolated-async"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("shop"), voters=1).set_timing(**STABLE_OWNER)
    (made.dir / "shop").mkdir()
    for name, text in {"settings": SETTINGS, "load": LOAD, "shop/__init__": "", "shop/tasks": TASKS}.items():
        (made.dir / f"{name}.py").write_text(text)
    try:
        made.start_voters()
        yield made
    finally:
        made.stop()


@pytest.fixture
def memcached():
    """Return a client of a new server. One that Debian's package may have started is never used."""
    port = free_base_port(1) + 1
    argv = ["memcached", "--listen=127.0.0.1", f"--port={port}", "--user=nobody", "--threads=1"]
    with subprocess.Popen(argv) as server, closing(import_module("pymemcache").Client(("127.0.0.1", port))) as client:

        def is_listening():
            with suppress(ConnectionRefusedError):
                return client.version()

        try:
            wait_for("memcached", is_listening)
            yield client
        finally:
            server.kill()


def project_options(cluster, memcached, *, has_app=True):
    (cluster.dir / "served").write_text("")
    variables = {
        "PYTHONPATH": import_path(),
        "DJANGO_SETTINGS_MODULE": "settings",
        "APPS": "fencepost.django" if has_app else "",
        "CACHE": f"127.0.0.1:{memcached.server[1]}",
        "HOME": str(cluster.dir),
    }
    return {"cwd": cluster.dir, "env": ENVIRON | variables}


def assert_each_customer_served_once(cluster, tasks):
    assert sorted(map(int, (cluster.dir / "served").read_text().split())) == list(range(len(tasks) // 2))


@pytest.mark.parametrize("kind", WORKERS)
def test_a_cache_lock_serves_each_customer_once(cluster, memcached, kind):
    has_app = kind != "without-app"
    tasks = IN_PROCESS + ISOLATED if has_app else IN_PROCESS
    if not has_app:  # `sync_to_async` then has a single thread, and thus a single database connection
        tasks = [each for each in tasks if each != "to-async"]
    jobs = {f"{kind}-{n}": fencepost.NewJob(task, {"n": n}) for n, task in enumerate(tasks)}
    options, log = project_options(cluster, memcached, has_app=has_app), cluster.log("project")
    with (
        log.open("w") as output,
        subprocess.Popen([sys.executable, *WORKERS[kind]], stdout=output, stderr=output, **options) as worker,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        try:
            for job in client.submit_many(jobs, namespace="shop").values():
                assert job.wait(HANG_S).state == "Succeeded", log.read_text()[-4000:]
            if has_app:  # only the import's connection and this test's remain
                wait_for("the connections to close", lambda: memcached.stats()[b"curr_connections"] == 2)
        except BaseException:
            worker.kill()  # tasks that share a socket can wait forever for a reply that another has read
            raise
        worker.terminate()
    assert_each_customer_served_once(cluster, tasks)
    assert "attempts share" not in log.read_text()


def test_the_test_clients_separate_attempts_from_each_other_and_from_the_test(cluster, memcached):
    tasks = IN_PROCESS[::4] + ISOLATED
    options = project_options(cluster, memcached)
    options["env"]["SHARES_DATABASE"] = "1"  # a plain task runs in the test's thread, to see its transaction
    argv = [sys.executable, "-c", TEST, *tasks]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=HANG_S, check=False, **options)
    assert done.returncode == 0, done.stderr[-4000:]
    assert_each_customer_served_once(cluster, tasks)
    assert "attempts share" not in done.stderr
