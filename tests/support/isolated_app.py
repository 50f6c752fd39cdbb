"""An application with isolated tasks. Tests copy it to `jobs.py`; importing it registers hooks process-wide."""
# ruff: noqa: T201

import asyncio
import atexit
import ctypes
import gc
import multiprocessing
import os
import pickle
import resource
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path

from fencepost import RetryLater, around_task, detached, task

SETUP_RAN_FIRST = "SETUP_RAN" in os.environ
if "EXIT_ON_IMPORT" in os.environ:
    sys.exit(0)


@around_task
@contextmanager
def announce(run):
    """Print a line before each task, and another if it returns."""
    print("before", run.task)
    yield
    print("after")


@task("describe", isolation="process")
def describe(run, path: Path):
    """Print the run's context, the path's suffix and the environment, and return 42."""
    print(run.id, run.attempt, run.fencing_token, run.instant.isoformat(), run.deadline is not None)
    print(path.suffix, os.environ["DATABASE_URL"], SETUP_RAN_FIRST)
    return 42


@task("die", isolation="process")
def die(_run, how):
    """Fail by "segfault", "sigkill" or "raise", without a core dump."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    match how:
        case "segfault":
            ctypes.string_at(0)
        case "sigkill":
            os.kill(os.getpid(), signal.SIGKILL)
        case "raise":
            raise ValueError(os.fsdecode(b"caf\xe9"))


if "CRASH_AT_EXIT" in os.environ:
    atexit.register(os.kill, os.getpid(), signal.SIGKILL)


@task("deaf", isolation="process")
def deaf(_run, folder: Path):
    """Append the PID to `started` and wait for the file `release`, ignoring cancellation."""
    with (folder / "started").open("a") as file:
        print(os.getpid(), file=file)
    while not (folder / "release").exists():
        time.sleep(0.01)
    return "released"


@task("abandon", isolation="process")
def abandon(run, folder: Path):
    """Return immediately, leaving `deaf` running in a thread."""
    ThreadPoolExecutor().submit(deaf, run, folder)


@task("polite", isolation="process")
def polite(run, folder: Path):
    """Write the PID to `started`, and raise InterruptedError once cancelled."""
    (folder / "started").write_text(f"{os.getpid()}\n")
    while not run.cancelled:
        time.sleep(0.01)
    raise InterruptedError


@task("awaiting", isolation="process")
async def awaiting(_run, folder: Path):
    """Write the PID to `started` and wait until cancelled."""
    (folder / "started").write_text(f"{os.getpid()}\n")
    await asyncio.Event().wait()


@task("pool")
@task("isolated-pool", isolation="process")
def pool(_run):
    """Create and terminate several process pools; return the garbage collector's first threshold.

    Leaving the block sends SIGTERM to a child that may just have been forked, by this thread or the pool's.
    """
    for limit in (None, 1, None, 1):
        with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=limit) as workers:
            if limit:
                workers.map(abs, [1, 2], chunksize=1)
            workers.apply_async(time.sleep, (60,))
    return gc.get_threshold()[0]


@task("fork")
async def fork(run, folder: Path):
    """Return immediately, leaving `deaf` running in a forked child."""
    if os.fork() == 0:
        deaf(run, folder)


@task("leave", isolation="process")
def leave(run, place: Path, what: str):
    """Return while something else keeps the interpreter from exiting."""
    match what:
        case "detached thread":
            atexit.register(print, "exit handler ran")
            with detached():
                threading.Timer(3600, print).start()
        case "exit handler":
            atexit.register(deaf, run, place)
        case "own thread":
            threading.Thread(target=lambda: (threading.main_thread().join(), deaf(run, place))).start()
        case "own process":
            multiprocessing.get_context("fork").Process(target=deaf, args=(run, place)).start()
    return "charged"


@task("mails", isolation="process")
async def mails(_run, how: str):
    """Return while an asyncio task has yet to print."""

    async def send():
        if how == "in thread":
            await asyncio.to_thread(time.sleep, 2.2)  # longer than an asyncio task gets
        else:
            await asyncio.sleep(0.05 if how == "quick" else 3600)
        print("sent")

    with detached() if how == "detached" else nullcontext():
        asyncio.create_task(send())  # noqa: RUF006 - the loop's timer keeps it


@task("hands-off", isolation="process")
async def hands_off(run, place: Path, how: str):
    """Wait for work that writes `started`, and finishes once the function has been cancelled."""

    def charge():
        (place / "started").write_text(f"{os.getpid()}\n")
        while how == "hung thread" or not run._cancelled.has_returned:
            time.sleep(0.01)
        if how == "failing thread":
            raise ValueError

    async def shielded():
        (place / "started").write_text(f"{os.getpid()}\n")
        while not run._cancelled.has_returned:  # noqa: ASYNC110 - nothing signals it
            await asyncio.sleep(0.01)

    if how.endswith("process"):
        trap = "trap 'sleep 0.3; exit 0' TERM;" if how == "process" else ""
        script = f"{trap} echo $$ > {place}/started; while :; do sleep 0.1; done"
        await (await asyncio.create_subprocess_shell(script)).wait()
        await asyncio.Event().wait()
    await (asyncio.shield(shielded()) if how == "shield" else asyncio.to_thread(charge))


@task("unaware", isolation="process")
def unaware(_run, place: Path, how: str):
    """Return early because of SIGTERM, without reading `run.cancelled`."""
    if how == "subprocess":
        subprocess.run(["sh", "-c", f"echo $$ > {place}/started; exec sleep 600"], check=False)
        return
    received = []
    previous = signal.signal(signal.SIGTERM, lambda *_: received.append(True))
    (place / "started").write_text(f"{os.getpid()}\n")
    while not received:
        time.sleep(0.01)
    signal.signal(signal.SIGTERM, previous)


@task("had-helper", isolation="process")
def had_helper(run, place: Path, how: str, age_s: float):
    """Have a subprocess that exits `age_s` before a SIGTERM, and return without reading `run.cancelled`."""
    reaped_children = sys.modules["fencepost.worker.engine.isolation.reaped_children"]
    reaped_children.monotonic = lambda: 0.0

    async def in_asyncio():
        await (await asyncio.create_subprocess_shell("kill $$")).communicate()

    def poll():
        process = subprocess.Popen(["true"])
        while process.poll() is None:
            time.sleep(0.01)

    def unobserved():
        os.posix_spawnp("true", ["true"], os.environ)
        os.wait()

    {
        "run": lambda: subprocess.run(["sh", "-c", "kill $$"], check=False),
        "system": lambda: os.system("kill $$"),
        "asyncio": lambda: asyncio.run(in_asyncio()),
        "poll": poll,
        "orphan": lambda: os.system("sleep 600 &"),
        "unobserved": unobserved,
    }[how]()
    reaped_children.monotonic = lambda: age_s
    (place / "started").write_text(f"{os.getpid()}\n")
    while not run._cancelled.is_announced:
        time.sleep(0.01)


@task("leaves", isolation="process")
def leaves(how: str):
    """Return while a subprocess is still running."""
    if how == "shell":
        os.system("sleep 600 &")
    if how in {"detached", "both"}:
        with detached():
            subprocess.Popen(["sh", "-c", "tail -f /dev/null; true"])
    if how in {"popen", "both"}:
        subprocess.Popen(["sleep", "600"])


@task("keeps-builtins", isolation="process")
def keeps_builtins():
    """Keep functions of `os` in a class, as a finalizer does to survive the interpreter's exit, and pickle them."""

    class Child:
        waitpid = os.waitpid
        system = os.system

    pid = os.posix_spawnp("true", ["true"], os.environ)
    assert Child().waitpid(pid, 0) == (pid, 0)
    assert Child().system("true") == 0
    assert pickle.loads(pickle.dumps([os.waitpid, os.system])) == [os.waitpid, os.system]


@task("mail", isolation="process", retry_on=())
def mail(run, place: Path, looks: bool):
    """Send with a subprocess, and fail to record that after SIGTERM. Reads `run.cancelled` only if it `looks`."""
    subprocess.run(["true"], check=True)
    (place / "started").write_text(f"{os.getpid()}\n")
    while not (run.cancelled if looks else run._cancelled.is_set):
        time.sleep(0.01)
    raise ConnectionError


@task("selective", isolation="process", retry_on=ConnectionError)
def selective(how: str):
    """Fail with a "listed" or an "unlisted" exception, a request to retry "later", or a "crash"."""
    if how == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    raise {"listed": ConnectionError(), "unlisted": ValueError(), "later": RetryLater(7200)}[how]


def steps_until_released(run, place):
    """Write `started`, and `announced` after a SIGTERM from outside; yield until the file `release` exists."""
    (place / "started").write_text(f"{os.getpid()}\n")
    while not (place / "release").exists():
        if run._cancelled.is_announced:
            (place / "announced").touch()
        yield


@task("patient", isolation="process")
def patient(run, place: Path):
    for _ in steps_until_released(run, place):
        time.sleep(0.01)
        run.raise_if_cancelled()


@task("patient-async", isolation="process")
async def patient_async(run, place: Path):
    for _ in steps_until_released(run, place):
        await asyncio.sleep(0.01)
