"""Each optional integration runs against a copy of its real library in which the name that it relies on has changed."""

import json
import subprocess
import sys

import pytest

from tests.processes.frameworks.test_django_caches import redis_server
from tests.support.changed_libraries import copy_with_changes
from tests.support.django_state import import_path
from tests.support.processes import ENVIRON, HANG_S, free_base_port

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes]

PRELUDE = """
import asyncio, logging, sys, threading
from pathlib import Path
import fencepost
logging.basicConfig(format="%(message)s")
"""
ANYIO = """
from anyio.to_thread import {name} as run_sync
from tests.support.tasks import outcome_of, start, until

began, release = threading.Event(), threading.Event()

def pay(amount):
    began.set()
    release.wait(60)

async def abandon(_):
    await run_sync(pay, 5, abandon_on_cancel=True)

async def without_anyio(_):
    await asyncio.to_thread(int)

async def main():
    assert (await outcome_of(Path.cwd(), without_anyio)).succeeded
    if "idle" in sys.argv:
        await run_sync(int)  # the application leaves a thread for the next job
    call, outcome = await start(Path.cwd(), abandon)
    await until(lambda: began.is_set() or outcome.done())
    print("began:", began.is_set(), "tracked:", call._tracker.running_work())
    call.stop()
    release.set()
    print("reason:", (await outcome).reason)
    assert await run_sync(func=int) == 0

asyncio.run(main())
"""
PYDANTIC = """
import pydantic
from tests.support.tasks import outcome_of

@pydantic.{name}
def login(pin: int): ...

class Order(pydantic.BaseModel):
    count: int

secret, public = "hunter2", "a dozen"
{setup}
for work in (lambda _: login(secret), lambda _: login(secret), lambda _: Order(count=public)):
    print(asyncio.run(outcome_of(Path.cwd(), work)), file=sys.stderr)
"""
DJANGO = """
import django
from django.conf import settings
settings.configure(
    INSTALLED_APPS=["fencepost.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": sys.argv[1:]}},
)
django.setup()
"""
SUBMISSIONS = """
import django.test
from asgiref.sync import async_to_sync
from django.db import transaction

@fencepost.task("invoice")
def invoice(): ...

async def submit():
    async with fencepost.testing.AsyncClient() as jobs:
        for job_id in "ab":
            print((await jobs.submit("invoice", namespace="shop", id=job_id)).id)

with transaction.atomic():
    async_to_sync(submit)()
"""
CACHES = """
from django.core.cache import cache
from tests.support.tasks import read_in_concurrent_attempts

cache.set("visits", 0)

def visit():
    return cache.incr("visits"), cache.get.__self__

for is_async in (False, True):
    (_, first), (_, second) = asyncio.run(read_in_concurrent_attempts(Path.cwd(), visit, is_async=is_async))
    assert first is not second
print(cache.get("visits"))
"""
COMMAND = """
from django.core.management import call_command
Path("jobs.toml").write_text('[[schedule]]\\nnamespace = "shop"\\nname = "sync"\\nevery = "1h"\\ncommand.shell = ":"')
call_command("fencepost_validate", "jobs.toml", "--json")
"""
FLASK = """
import sqlite3, flask
from fencepost.worker.engine.python_tasks.flask_context import keep_app_context

database = sqlite3.connect(":memory:")
database.execute("create table payments (state)")
app = flask.Flask("shop")
app.teardown_appcontext(lambda error: database.rollback() if error else database.commit())
app.app_context().push()

for state in ("failed", "succeeded"):
    try:
        with keep_app_context():
            database.execute("insert into payments values (?)", [state])
            if state == "failed":
                raise LookupError
    except LookupError:
        pass
database.rollback()
print(database.execute("select * from payments").fetchall())
"""
FLASK_3_2 = {
    r"(def do_teardown_appcontext\(\s*self,)[^)]*": r"\1 ctx, exc=None",
    r"do_teardown_appcontext\(exc\)": "do_teardown_appcontext(self, exc)",
}


def renamed(*names):
    return {rf"{name}\b(?<!\w{name})": f"{name}_renamed" for name in names}  # a leading `\b` is far slower


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a program with a changed library, and returns its output and its log."""

    def run(package, changes, program, *args):
        installed = tmp_path / "site-packages"  # elsewhere the library would count as application code
        installed.mkdir()
        copy_with_changes(installed, package, changes)
        (tmp_path / "main.py").write_text(PRELUDE + program)
        argv = [sys.executable, "main.py", *args]
        env = ENVIRON | {"PYTHONPATH": f"{installed}:{import_path()}"}
        done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=HANG_S, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout, done.stderr

    return run


@pytest.mark.parametrize(
    "changes",
    [
        renamed("run_sync_in_worker_thread"),
        renamed("AsyncIOBackend"),
        {r"^_asyncio\b": "_on_asyncio", r"_backends\._": "_backends._on_"},
    ],
    ids=["function", "class", "module"],
)
def test_anyio_threads_are_still_tracked(run, changes):
    output, _ = run("anyio", changes, ANYIO.format(name="run_sync"))
    assert "began: True tracked: anyio thread job\n" in output


@pytest.mark.parametrize("thread", ["new", "idle"])
def test_an_anyio_thread_that_cannot_be_tracked_fails_only_its_own_task(run, thread):
    changes = renamed("run_sync_in_worker_thread", "run_sync")
    output, log = run("anyio", changes, ANYIO.format(name="run_sync_renamed"), thread)
    assert "began: False" in output
    assert "reason: raised" in output
    assert "cannot track the threads of this version of anyio" in log


@pytest.mark.parametrize(
    ("changes", "name", "setup", "warnings", "shows_other_input"),
    [
        (renamed("_validate_call"), "validate_call", "", 0, True),
        (renamed("validate_call"), "validate_call_renamed", "", 1, False),
        ({}, "validate_call", "del sys.modules['pydantic_core'].PydanticCustomError", 1, True),
    ],
    ids=["module", "decorator", "native class"],
)
def test_pydantic_still_quotes_no_argument(run, changes, name, setup, warnings, shows_other_input):
    _, log = run("pydantic", changes, PYDANTIC.format(name=name, setup=setup))
    assert log.count("reason='raised'") == 3
    assert "hunter2" not in log
    assert ("a dozen" in log) == shows_other_input
    assert log.count("Fencepost cannot") == warnings


@pytest.mark.parametrize(
    ("package", "name"),
    [
        ("django", "atomic_blocks"),
        ("django", "_from_testcase"),
        ("django", "run_and_clear_commit_hooks"),
        ("django", "captureOnCommitCallbacks"),
        ("asgiref", "current"),
        ("asgiref", "_broken"),
        ("asgiref", "_work_thread"),
    ],
)
def test_the_transaction_warning_logs_once_and_lets_submissions_through(run, package, name):
    output, log = run(package, renamed(name), DJANGO + SUBMISSIONS)
    assert output.split() == ["a", "b"]
    (warning,) = log.splitlines()
    assert "cannot warn about submissions" in warning
    assert repr(name) in warning


@pytest.mark.parametrize(
    ("package", "changes", "missing"),
    [
        *(
            pytest.param("django", renamed(name), name, id=name)
            for name in ("_cache", "_pools", "_servers", "_pool_class", "_pool_options")
        ),
        pytest.param("django", renamed("_connections", "_options"), None, id="unused names"),
        pytest.param("asgiref", renamed("data"), "data", id="storage of a Local"),
        pytest.param("asgiref", {r'"asgiref\.local"': '"storage"'}, None, id="variable of a Local"),
    ],
)
def test_attempts_still_have_their_own_redis_caches(run, package, changes, missing):
    port = free_base_port(1) + 1
    with redis_server(port):
        output, log = run(package, changes, DJANGO + CACHES, f"redis://127.0.0.1:{port}")
    assert output.split() == ["4"]
    if missing is None:
        assert log == ""
    else:
        (warning,) = log.splitlines()
        assert f"no attribute {missing!r}" in warning


def test_management_commands_still_print_their_output(run):
    output, _ = run("django", renamed("_out"), DJANGO + COMMAND)
    assert "sync" in str(json.loads(output))
    assert "\n\n" not in output


@pytest.mark.parametrize("changes", [{}, FLASK_3_2], ids=["3.1", "signature of 3.2"])
def test_flask_commits_only_the_work_of_a_successful_isolated_task(run, changes):
    output, _ = run("flask", changes, FLASK)
    assert output == "[('succeeded',)]\n"
