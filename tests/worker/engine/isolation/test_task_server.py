"""Isolated tasks that are forked from the task server, compared with ones that start a new interpreter."""

import json
import os
import shutil
import sys
from importlib import import_module
from pathlib import Path

import msgspec
import pytest

from fencepost.worker import task as registry
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.python_tasks.signature import signatures
from tests.support import commands
from tests.support.tasks import submit

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers", "application")]

APPLICATION = """
import sys
WAS_PRELOADED = "asyncio" in sys.modules
import atexit, json, os, random, resource, signal, threading
from pathlib import Path
import msgspec
from fencepost import task

VERSION = 1

@task("inspect", isolation="process")
def inspect(run, into: str):
    sys.stdout.reconfigure(encoding="utf-16")
    status = dict(line.split(":\\t") for line in Path("/proc/self/status").read_text().splitlines())
    process = {
        "status": {key: status[key] for key in ("Name", "Umask", "SigBlk", "Threads")},
        "signals": [int(status[key], 16) & ~(3 << 31) for key in ("SigIgn", "SigCgt")],  # without libc's own two
        "handlers": [getattr(each, "__name__", str(each)) for each in map(signal.getsignal, signal.valid_signals())],
        "wakeup": signal.set_wakeup_fd(-1),
        "descriptors": sorted(os.listdir("/proc/self/fd")),
        "limits": [resource.getrlimit(each) for each in range(16)],
        "leads its session": os.getsid(0) == os.getpid(),
        "main thread": threading.main_thread().native_id == os.getpid(),
        "environment": {k: v for k, v in os.environ.items() if k not in ("FENCEPOST_RUN_ID", "LD_NEW")},
        "interpreter": [sys.argv, sys.path, str(sys.flags), os.getcwd(), sys.stdin.read()],
        "stderr": [sys.stderr.name, sys.stderr.mode, sys.stderr.errors, sys.stderr.seekable(), sys.stderr.write_through],
        "shown": [
            f"FENCEPOST_RUN_ID={run.id}" in Path("/proc/self/environ").read_text().split("\\0"),
            "inspect" in Path("/proc/self/cmdline").read_text().replace("\\0", " ").split(),
        ],
    }
    facts = {"forked": WAS_PRELOADED, "version": VERSION, "random": random.random(), "keeper": os.getppid()}
    facts |= {"process": process, "msgspec": getattr(msgspec, "DEPLOYED", None)}
    atexit.register(Path(into).write_text, json.dumps(facts))
"""


@pytest.fixture
def application(tmp_path, monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    (tmp_path / "served_jobs.py").write_text(APPLICATION)
    monkeypatch.syspath_prepend(tmp_path)
    import_module("served_jobs")
    yield
    del sys.modules["served_jobs"]


def engine(folder):
    return IsolatedTaskEngine(signatures(registry.registered()), commands.engine(folder), commands.HostClock(), folder)


async def inspect(isolated, folder, name):
    run_id = f"{folder.name}-{name}"  # the cleanup of a concurrent test kills processes by run ID
    work = await submit(isolated, "inspect", run_id, into=str(folder / run_id))
    outcome = await work.observe()
    work.release()
    assert outcome.succeeded, outcome
    return json.loads((folder / run_id).read_text())


async def test_a_forked_task_cannot_be_told_from_a_new_interpreter(folder, monkeypatch):
    monkeypatch.setenv("REMOVED", "1")
    isolated = engine(folder)
    monkeypatch.delenv("REMOVED")
    monkeypatch.setenv("ADDED", "1")
    first, second = await inspect(isolated, folder, "a"), await inspect(isolated, folder, "b")
    monkeypatch.setenv("LD_NEW", "1")
    new = await inspect(isolated, folder, "c")
    assert [each["forked"] for each in (first, second, new)] == [True, True, False]
    assert first["process"] == second["process"] == new["process"]
    assert new["process"]["shown"] == [True, True]
    assert first["keeper"] == second["keeper"]
    assert first["random"] != second["random"]


async def test_deployed_code_is_read_on_every_attempt(folder, tmp_path):
    isolated = engine(folder)
    await inspect(isolated, folder, "a")
    (tmp_path / "served_version.py").write_text("VERSION = 2")
    (tmp_path / "served_jobs.py").write_text(APPLICATION.replace("VERSION = 1", "from served_version import VERSION"))
    found = await inspect(isolated, folder, "b")
    assert (found["forked"], found["version"]) == (True, 2)


@pytest.mark.parametrize("how", ["in place", "earlier on the path"])
async def test_a_deployed_library_replaces_the_preloaded_one(folder, tmp_path, how):
    def install():
        shutil.copytree(Path(msgspec.__file__).parent, tmp_path / "msgspec")

    if how == "in place":
        install()
    isolated = engine(folder)
    assert (await inspect(isolated, folder, "a"))["forked"]
    if how != "in place":
        install()
    with (tmp_path / "msgspec/__init__.py").open("a") as file:
        file.write("\nDEPLOYED = 2\n")
    assert (await inspect(isolated, folder, "b"))["msgspec"] == 2


async def test_an_interpreter_that_starts_threads_is_not_forked(folder, tmp_path, monkeypatch):
    thread = "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()"
    (tmp_path / "sitecustomize.py").write_text(thread)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    found = await inspect(engine(folder), folder, "a")
    assert (found["forked"], found["process"]["status"]["Threads"]) == (False, "2")
    assert os.listdir(f"/proc/{found['keeper']}/task") == [str(found["keeper"])]  # noqa: PTH208 - names only


async def test_commands_do_not_share_the_keepers_of_tasks(folder):
    keepers = commands.engine(folder)
    isolated = IsolatedTaskEngine(signatures(registry.registered()), keepers, commands.HostClock(), folder)
    task_keeper = (await inspect(isolated, folder, "a"))["keeper"]
    work = await commands.submit(keepers, folder.name, "sleep", "60")
    assert host.read_process(int(work.receipt.execution_id.split("/")[1])).parent != task_keeper
    work.stop()
    await work.observe()
