"""Tasks whose effect depends on how their process ends. Each appends its name to the file `$EFFECTS`, never flushing."""
# ruff: noqa: E402 - the first statement must precede the imports

import sys

RESULT = f"preloaded: {'asyncio' in sys.modules}"

import asyncio
import atexit
import multiprocessing
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from fencepost import detached, task

LOG = open(os.environ["EFFECTS"], "a")  # noqa: SIM115, PTH123 - closed by the interpreter
POOL = ThreadPoolExecutor()


def isolated(function):
    return task(function.__name__, isolation="process")(function)


def record(name):
    LOG.write(f"{name}\n")


def send_later(run, name, loop=None):
    """Use an executor, or the task's event loop, well after the function has finished."""
    while not run._cancelled.has_returned:
        time.sleep(0.005)
    time.sleep(0.1)  # gives a process that does not wait the time to begin its exit
    if loop is None:
        asyncio.run(asyncio.to_thread(record, name))
    else:
        asyncio.run_coroutine_threadsafe(asyncio.to_thread(record, name), loop).result()


@isolated
def buffered_write(_run):
    record("buffered_write")
    return RESULT


@isolated
def buffered_write_after_a_subprocess(_run):
    subprocess.run(["true"], check=True)
    record("buffered_write_after_a_subprocess")
    return RESULT


@isolated
def buffered_write_before_a_failure(_run):
    record("buffered_write_before_a_failure")
    raise ValueError


@isolated
def buffered_write_beside_an_endless_thread(_run):
    with detached():
        threading.Timer(3600, print).start()
    record("buffered_write_beside_an_endless_thread")
    return RESULT


@isolated
def exit_handler(_run):
    atexit.register(record, "exit_handler")
    return RESULT


@isolated
def process_that_an_exit_handler_stops(_run):
    context = multiprocessing.get_context("fork")
    stop = context.Event()
    context.Process(target=stop.wait).start()
    atexit.register(lambda: (record("process_that_an_exit_handler_stops"), stop.set()))
    return RESULT


@isolated
def pool_job(run):
    POOL.submit(send_later, run, "pool_job")
    return RESULT


@isolated
def pool_job_after_a_failure(run):
    POOL.submit(send_later, run, "pool_job_after_a_failure")
    raise ValueError


@isolated
def thread(run):
    threading.Thread(target=send_later, args=(run, "thread"), daemon=False).start()
    return RESULT


@isolated
async def pool_job_of_an_async_task(run):
    asyncio.get_running_loop().run_in_executor(None, send_later, run, "pool_job_of_an_async_task")
    return RESULT


@isolated
async def job_that_uses_the_loop(run):
    POOL.submit(send_later, run, "job_that_uses_the_loop", asyncio.get_running_loop())
    return RESULT
