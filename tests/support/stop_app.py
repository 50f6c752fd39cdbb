"""Tasks that react to a stop request in each possible way. A worker loads this with `--tasks`."""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from fencepost import around_task, detached, task


@around_task
@contextmanager
def log_cancellation(run):
    """Read `run.cancelled` after every task, which must not count as the task seeing it."""
    yield
    print(run.id, "cancelled:", run.cancelled)  # noqa: T201


BUFFERED = Path("buffered").open("a")  # noqa: SIM115 - left to the process's exit


def note_start(name):
    BUFFERED.write(f"{name}\n")
    with Path(f"{name}.started").open("a") as file:
        print(os.getpid(), file=file)


def wait_for_request(run):
    """Block until a stop is requested, without seeing the request."""
    while not run._cancelled.is_set:
        time.sleep(0.02)


def outlast_function(run, name):
    note_start(name)
    while not run._cancelled.has_returned:
        time.sleep(0.02)


@task("stop.blocking")
@task("stop.blocking-isolated", isolation="process")
def blocking(run, name: str, reaction: str):
    if reaction == "abandons":
        ThreadPoolExecutor().submit(outlast_function, run, name)
    else:
        note_start(name)
    wait_for_request(run)
    if reaction in {"raises", "abandons"}:
        run.raise_if_cancelled()
    return run.cancelled if reaction == "returns" else "finished"


@task("stop.async")
@task("stop.async-isolated", isolation="process")
async def awaiting(run, name: str, reaction: str):
    if reaction == "abandons":
        await asyncio.to_thread(outlast_function, run, name)
    note_start(name)
    if reaction == "finishes":  # only possible without an `await`, and so only in its own process
        wait_for_request(run)
        return
    with suppress(*([asyncio.CancelledError] if reaction == "returns" else [])):
        await asyncio.Event().wait()


@task("stop.hangs")
def hangs(_run, name: str, reaction: str):
    note_start(name)
    while not Path(reaction).exists():
        time.sleep(0.02)


@task("stop.leaves-thread", isolation="process")
def leaves_thread(_run, name: str):
    note_start(name)
    with detached():
        threading.Timer(3600, print).start()
