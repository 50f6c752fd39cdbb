"""Applications that use lazy imports and inherited thread contexts. Both affect a whole process, so each gets its own."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.processes import ENVIRON, HANG_S, ROOT

EVENTS = """
def note(event):
    with open("events", "a") as file:
        print(event, file=file)
"""
DATABASE = """
import contextlib, fencepost
from notes import note

@fencepost.lifespan
@contextlib.contextmanager
def connect():
    note("connect")
    yield

@fencepost.around_task
@contextlib.contextmanager
def transaction(run):
    yield
    note("commit")

def insert():
    note("insert")

@fencepost.task("vacuum")
def vacuum(): ...

fencepost.schedule("shop/vacuum", "vacuum", every="3650d")
"""
BOOKING = """
import fencepost
{imports}

@fencepost.task("book")
def book():
    {call}

fencepost.task("book-isolated", isolation="process")(book)
"""
SHOP = {
    "notes.py": EVENTS,
    "shop/__init__.py": "",
    "shop/db.py": DATABASE,
    "shop/tasks.py": BOOKING.format(imports="lazy from shop import db", call="db.insert()"),
}
COMMITTED = ["connect", "insert", "commit"]

SHARED_THREADS = """
import asyncio, contextvars, functools, multiprocessing.pool, queue, threading
from concurrent.futures import Future, ThreadPoolExecutor
import fencepost, structlog
from fencepost.worker.engine.python_tasks import tasks

tasks.HELPER_AFTER_S = 0  # for the consumers that are not detached

def describe():
    try:
        job = fencepost.current_run().job_id
    except RuntimeError:
        job = None
    return job, structlog.contextvars.get_contextvars().get("job")

def consume(requests):
    while True:
        requests.get().set_result(describe())

@functools.cache
def consumer(_name):
    threading.Thread(target=consume, args=[requests := queue.Queue()], daemon=True).start()
    return requests

def ask_consumer(name):
    consumer(name).put(answer := Future())
    return answer.result()

def ask_detached_consumer():
    with fencepost.detached():
        return ask_consumer("detached")

def in_own_thread(function, **options):
    answer = Future()
    (thread := threading.Thread(target=lambda: answer.set_result(function()), **options)).start()
    thread.join()
    return answer.result()

def ask_from_thread(job):
    structlog.contextvars.bind_contextvars(job=job)
    return ask_consumer("nested")

executor, thread_pool = ThreadPoolExecutor(1), functools.cache(lambda: multiprocessing.pool.ThreadPool(1))

@fencepost.task("blocking")
def blocking(run: fencepost.Run):
    structlog.contextvars.bind_contextvars(job=run.job_id)
    shared = {
        "executor": executor.submit(describe).result(),
        "ThreadPool": thread_pool().apply(describe),
        "consumer": ask_consumer("plain"),
        "detached": ask_detached_consumer(),
        "nested": in_own_thread(lambda: ask_from_thread(run.job_id)),
    }
    assert shared == dict.fromkeys(shared, (None, None)), shared
    assert in_own_thread(describe, context=contextvars.copy_context()) == (run.job_id, run.job_id)

fencepost.task("isolated", isolation="process")(blocking)

@fencepost.task("async")
async def on_the_loop(run: fencepost.Run):
    structlog.contextvars.bind_contextvars(job=run.job_id)
    assert await asyncio.get_running_loop().run_in_executor(None, describe) == (None, None)
    assert await asyncio.to_thread(describe) == (run.job_id, run.job_id)

forked_pool = functools.cache(lambda: multiprocessing.get_context("fork").Pool(1))

@fencepost.task("forking")
def forking():
    assert forked_pool().apply(describe) == (None, None)
"""


def write_files(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def run_python(folder: Path, *words: str, status: int = 0, **variables: str) -> str:
    """Run Python in a folder, whose `site-packages` is on its path. Return its output, or its errors if it must fail."""
    env = {**ENVIRON, "PYTHONPATH": os.pathsep.join([str(ROOT), str(folder / "site-packages")]), **variables}
    done = subprocess.run(
        [sys.executable, *words], cwd=folder, env=env, capture_output=True, text=True, timeout=HANG_S, check=False
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stderr if status else done.stdout


def read_events(folder: Path) -> list[str]:
    return (folder / "events").read_text().split() if (folder / "events").exists() else []
