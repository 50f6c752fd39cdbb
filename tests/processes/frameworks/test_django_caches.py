"""A worker holds about one connection per slot to the server of each of Django's built-in network caches."""

import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from importlib import import_module

import pytest

import fencepost
from tests.support.django_state import import_path
from tests.support.processes import ENVIRON, HANG_S, STABLE_OWNER, Cluster, free_base_port, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes]

SLOTS = 4
SETTINGS = """
import gc, json, os
gc.disable()  # garbage collection would hide leaked connections
SECRET_KEY = "test"
INSTALLED_APPS = os.environ["APPS"].split()
CACHES = {
    "default": {"BACKEND": os.environ["BACKEND"], "LOCATION": os.environ["LOCATION"]},
    "unused": {"BACKEND": "missing.Cache"},
    "unbuilt": {"BACKEND": "jobs.UnusedRedisCache"},
}
if "Redis" in os.environ["BACKEND"]:  # enough for a pool that no two attempts use at once
    CACHES["default"]["OPTIONS"] = {"max_connections": 1}
"""
TASKS = """
import asyncio, pathlib
import django
django.setup()

from django.core.cache import cache, caches
from django.core.cache.backends.redis import RedisCache
from redis.backoff import NoBackoff
from redis.retry import Retry

import fencepost

class PrefixedRedisCache(RedisCache):
    def __init__(self, server, params):
        super().__init__(server, params | {"KEY_PREFIX": "shop"})

class RetryingRedisCache(RedisCache):
    def __init__(self, server, params):
        super().__init__(server, params | {"OPTIONS": {"retry": Retry(NoBackoff(), 3)}})

class PingingRedisCache(RedisCache):
    def __init__(self, server, params):
        super().__init__(server, params)
        self._cache.get_client().ping()

class UnusedRedisCache(RedisCache):
    def __init__(self, server, params):
        pathlib.Path("built").touch()
        super().__init__(server, params)

@fencepost.task("plain")
def plain(n: int):
    assert isinstance(caches["default"], django.core.cache.BaseCache)
    cache.set(f"k{n}", n)
    assert cache.get(f"k{n}") == n

@fencepost.task("async")
async def remember(n: int):
    await cache.aset(f"k{n}", n)
    assert await cache.aget(f"k{n}") == n

@fencepost.task("child")
async def child(n: int):
    await asyncio.gather(remember(n))
"""
PATCHING_TESTS = """
import asyncio, sys
from pathlib import Path
from tempfile import mkdtemp
from unittest import mock

import redis
from django.core.cache import cache

import fencepost.testing
from tests.support.tasks import outcome_of

@fencepost.task("read")
def read(_run):
    used.append(cache._cache.get_client().connection_pool)

async def run_task():
    if sys.argv[1] == "worker":
        await outcome_of(Path(mkdtemp(dir=".")).absolute(), read)
    else:
        await (await fencepost.testing.AsyncClient().submit("read", namespace="shop", id="1")).wait()

cache.make_key("configures Django")
for _ in range(2):
    used, pool = [], redis.ConnectionPool()
    with mock.patch.object(redis.ConnectionPool, "from_url", return_value=pool):
        asyncio.run(run_task())
    assert len(used) == 1 and used[0] is pool, "the task used the pool of an earlier test"
"""
REAL_CACHES = """
import asyncio, copy
from pathlib import Path
from tempfile import mkdtemp

from django.conf import settings
from django.core.cache import caches
from django.core.cache.backends.redis import RedisCache
from django.test import override_settings

from tests.support.tasks import outcome_of

class Managed(RedisCache):
    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

class Unreachable(RedisCache):
    def __init__(self, *_):
        raise ConnectionError

settings.configure(CACHES={"default": {"BACKEND": "__main__.Managed"}, "down": {"BACKEND": "__main__.Unreachable"}})

def change_a_copy(_run):
    copy.copy(caches["default"]).key_prefix = "tenant"
    assert caches["default"].key_prefix == ""

def enter(_run):
    with caches["default"] as entered:
        assert type(caches["default"]) is Managed and entered is caches["default"]

def catch_the_constructors_error(_run):
    try:
        caches["down"]
    except ConnectionError:
        return
    raise AssertionError("the cache was not built")

def list_only_used_caches(_run):
    assert caches.all(initialized_only=True) == []
    used = caches["default"]
    assert caches.all(True) == [used]

def build_others(_run):
    first = caches["default"]
    assert caches.create_connection("default") is not first
    with override_settings(CACHES={"default": {"BACKEND": "__main__.Managed", "KEY_PREFIX": "test"}}):
        assert caches["default"].key_prefix == "test"

async def share_with_children(_run):
    async def read():
        return caches["default"]

    first, second = await asyncio.gather(read(), read())
    assert first is second is caches["default"]

for task in (change_a_copy, enter, catch_the_constructors_error, list_only_used_caches, build_others, share_with_children):
    if not asyncio.run(outcome_of(Path(mkdtemp(dir=".")).absolute(), task)).succeeded:
        print(task.__name__)
"""
JOBS = ["plain", "async", "child"] * 5 * SLOTS


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("shop"), voters=1).set_timing(**STABLE_OWNER)
    (made.dir / "settings.py").write_text(SETTINGS)
    (made.dir / "jobs.py").write_text(TASKS)
    try:
        made.start_voters()
        yield made
    finally:
        made.stop()


@contextmanager
def serving(argv, read_counts):
    """Run a server. Yield a function that returns its open and total connections, less those at its start."""

    def try_to_read():
        with suppress(OSError, import_module("redis").ConnectionError):
            return read_counts()

    with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as server:
        try:
            wait_for(argv[0], try_to_read)
            before = read_counts()
            yield lambda: [now - then for now, then in zip(read_counts(), before, strict=True)]
        finally:
            server.kill()


@contextmanager
def redis_server(port):
    def read_counts():
        info = client.info()
        return info["connected_clients"], info["total_connections_received"]

    argv = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with closing(import_module("redis").Redis("127.0.0.1", port)) as client, serving(argv, read_counts) as counts:
        yield counts


@contextmanager
def memcached_server(port):
    def read_counts():
        stats = client.stats()
        return stats[b"curr_connections"], stats[b"total_connections"]

    argv = ["memcached", "--listen=127.0.0.1", f"--port={port}", "--user=nobody", "--threads=1"]
    with (
        closing(import_module("pymemcache").Client(("127.0.0.1", port))) as client,
        serving(argv, read_counts) as counts,
    ):
        yield counts


def run_jobs(cluster, backend, location, apps, then):
    """Run `JOBS` on a new worker, and call `then` while it is idle."""
    variables = {"BACKEND": backend, "LOCATION": location, "APPS": apps, "DJANGO_SETTINGS_MODULE": "settings"}
    env = ENVIRON | variables | {"PYTHONPATH": import_path(), "HOME": str(cluster.dir), "FENCEPOST_SLOTS": str(SLOTS)}
    argv = [sys.executable, "-m", "fencepost", "worker", "--config", "worker.toml", "--tasks", "jobs"]
    log = cluster.log("project")
    with (
        log.open("w") as output,
        subprocess.Popen(argv, stdout=output, stderr=output, cwd=cluster.dir, env=env) as worker,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        try:
            jobs = {f"{worker.pid}-{n}": fencepost.NewJob(task, {"n": n}) for n, task in enumerate(JOBS)}
            for job in client.submit_many(jobs, namespace="shop").values():
                assert job.wait(HANG_S).state == "Succeeded", log.read_text()[-4000:]
            then()
            assert not (cluster.dir / "built").exists(), "a cache that no task uses was built"
            assert "Fencepost cannot" not in log.read_text()
            assert "all attempts share" not in log.read_text()
        finally:
            worker.terminate()


@pytest.mark.parametrize(
    ("backend", "apps"),
    [
        ("django.core.cache.backends.redis.RedisCache", "fencepost.django"),
        ("jobs.PrefixedRedisCache", ""),
    ],
    ids=["built in", "subclass without the app"],
)
def test_attempts_reuse_redis_connections(cluster, backend, apps):
    def check():
        still_open, opened = counts()
        assert 1 <= still_open <= opened <= SLOTS

    port = free_base_port(1) + 1
    with redis_server(port) as counts:
        run_jobs(cluster, backend, f"redis://127.0.0.1:{port}", apps, check)


@pytest.mark.parametrize("backend", ["jobs.RetryingRedisCache", "jobs.PingingRedisCache"])
def test_redis_connections_that_cannot_be_reused_are_closed(cluster, backend):
    def check():
        wait_for("the connections to close", lambda: 1 <= counts()[0] <= SLOTS)

    port = free_base_port(1) + 1
    with redis_server(port) as counts:
        run_jobs(cluster, backend, f"redis://127.0.0.1:{port}", "fencepost.django", check)


@pytest.mark.parametrize("runner", ["worker", "test client"])
def test_an_applications_tests_do_not_share_redis_pools(tmp_path, runner):
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "patching.py").write_text(PATCHING_TESTS)
    env = ENVIRON | {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": f"unix://{tmp_path}/unused",
        "APPS": "",
        "DJANGO_SETTINGS_MODULE": "settings",
        "PYTHONPATH": import_path(),
    }
    subprocess.run([sys.executable, "patching.py", runner], cwd=tmp_path, env=env, check=True, timeout=HANG_S)


def test_a_task_gets_the_real_redis_cache_at_its_first_use(tmp_path):
    env = ENVIRON | {"PYTHONPATH": import_path()}
    failed = subprocess.check_output([sys.executable, "-c", REAL_CACHES], cwd=tmp_path, env=env, timeout=HANG_S)
    assert failed.split() == []


@pytest.mark.parametrize("backend", ["PyMemcacheCache", "PyLibMCCache"])
def test_each_attempt_closes_its_own_memcached_connection(cluster, backend):
    def check():
        assert counts()[1] == len(JOBS)
        wait_for("the connections to close", lambda: counts()[0] == 0)

    port, backend = free_base_port(1) + 1, f"django.core.cache.backends.memcached.{backend}"
    with memcached_server(port) as counts:
        run_jobs(cluster, backend, f"127.0.0.1:{port}", "fencepost.django", check)
