"""An `async def` that blocks or breaks its event loop does not take a standalone worker's other runs with it."""

import os
import signal
from contextlib import closing

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

pytestmark = pytest.mark.processes

JOBS = """
import asyncio, contextlib, ctypes, os, signal, sys, time
from pathlib import Path
import fencepost
from fencepost.worker.engine.python_tasks import loop_watchdog, tasks

loop_watchdog.BLOCKED_S = 0.1
loops = set()

def effect(text):
    with open("effects", "a") as file:
        print(text, file=file)

@fencepost.lifespan
@contextlib.asynccontextmanager
async def lifespan():
    loops.add(asyncio.get_running_loop())
    with contextlib.suppress(RuntimeError):  # an embedded worker's loop is not in the main thread
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, effect, "usr1")
    yield
    effect("left")

@fencepost.around_task
@contextlib.asynccontextmanager
async def hook(run):
    assert loops == {asyncio.get_running_loop()}
    yield

@fencepost.task("block")
async def block():
    effect("blocking")
    ctypes.CDLL(None).system(b"until [ -e release ]; do sleep 0.1; done")  # native code runs no signal handler
    effect("unblocked")

@fencepost.task("plain")
@fencepost.task("isolated", isolation="process")
def plain(run):
    effect(run.task)

@fencepost.task("quick")
async def quick():
    effect("quick")

@fencepost.task("sleep")
async def sleep():
    tasks.STOP_DEADLINE_S = 2
    effect("sleeping")
    await asyncio.sleep(600)

@fencepost.task("pay")
def pay():
    effect("debit")
    while not Path("release").exists():
        time.sleep(0.05)
    effect("credit")

@fencepost.task("escape")
async def escape(how: str):
    loop = asyncio.get_running_loop()
    if how == "alarm":
        signal.signal(signal.SIGALRM, lambda *_: 1 / 0)
        signal.setitimer(signal.ITIMER_REAL, 0.5)
    elif how == "exit":
        loop.call_soon(sys.exit)
    elif how == "stop":
        loop.stop()
    else:
        for each in asyncio.all_tasks() - {asyncio.current_task()}:
            each.cancel()
"""
EMBEDDED = """
import os, threading, fencepost, jobs

def on_failure(error):
    print("exiting_for_restart", flush=True)
    failed.set()

failed = threading.Event()
with fencepost.serving(os.environ["WORKER_FILE"], on_failure=on_failure):
    failed.wait()
raise SystemExit(1)
"""
WORKER = "fencepost worker --config $WORKER_FILE --tasks jobs"


@pytest.fixture
def app(tmp_path):
    (folder := tmp_path / "cluster").mkdir()
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER)
    with running_cluster(folder, workers=0, made=cluster), closing(Application(cluster, tmp_path / "app")) as made:
        made.write({"jobs.py": JOBS, "embedded.py": EMBEDDED})
        made.environ["WORKER_FILE"] = str(cluster.dir / "worker.toml")
        yield made
        made.write({"release": ""})


@pytest.fixture
def submit(app):
    with Client.from_config(app.cluster.dir / "operator.toml") as client:
        yield lambda task, **options: client.submit(task, namespace="shop", id=os.urandom(4).hex(), **options)


def wait_for_effect(app, text):
    wait_for(text, lambda: text in app.lines("effects"))


def test_other_tasks_start_and_report_while_one_blocks_the_loop(app, submit):
    worker = app.start_worker(WORKER, FENCEPOST_SLOTS="3")
    worker.send_signal(signal.SIGUSR1)
    wait_for_effect(app, "usr1")
    blocker = submit("block")
    wait_for_effect(app, "blocking")
    waiting = [submit("quick") for _ in range(4)]  # enough for every slot
    assert [submit(task).wait(HANG_S).state for task in ("plain", "isolated")] == ["Succeeded"] * 2
    wait_for("the blocker's name", lambda: "task block " in (waiting[-1].status().cannot_start or ""))
    app.write({"release": ""})
    assert {each.wait(HANG_S).state for each in (blocker, *waiting)} == {"Succeeded"}
    assert app.lines("effects") == ["usr1", "blocking", "plain", "isolated", "left", "unblocked", *["quick"] * 4]


def test_only_the_task_that_blocks_the_loop_is_unknown_after_its_timeout(app, submit):
    app.cluster.set_timing("worker", drain_s=0.1, flush_s=4)
    worker = app.start_worker(WORKER)
    innocent = submit("sleep", run_timeout=3)
    wait_for_effect(app, "sleeping")
    blocker = submit("block", run_timeout=4)
    wait_for("the blocker's deadline", lambda: blocker.status().state == "Unknown")
    assert innocent.status().state != "Unknown"
    worker.terminate()
    assert worker.wait(HANG_S) == 1
    assert [each.status().state for each in (blocker, innocent)] == ["Quiesced"] * 2


@pytest.mark.parametrize(
    ("line", "how"),
    [
        (WORKER, "alarm"),
        *(pytest.param(WORKER, how, marks=pytest.mark.exhaustive) for how in ("exit", "stop", "cancel")),
        pytest.param("python embedded.py", "exit", marks=pytest.mark.exhaustive),
    ],
)
def test_an_exception_that_escapes_a_task_lets_a_payment_finish(app, submit, line, how):
    worker, payment = app.start_worker(line), submit("pay")
    wait_for_effect(app, "debit")
    submit("escape", args={"how": how})
    wait_for("the shutdown", lambda: "exiting_for_restart" in app.log.read_text())
    app.write({"release": ""})
    assert (worker.wait(HANG_S), payment.status().state) == (1, "Succeeded")
    assert sorted(app.lines("effects")) == ["credit", "debit", "left"]
