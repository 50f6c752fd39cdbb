"""One set of tasks has the same effects in the worker's process, in a forked process and in a new interpreter."""

import shutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from fencepost.worker import task as registry
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.python_tasks.signature import signatures
from tests.support import commands
from tests.support.processes import ENVIRON, HANG_S, ROOT
from tests.support.tasks import submit

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]

TASKS = (
    *("buffered_write", "buffered_write_after_a_subprocess", "buffered_write_before_a_failure", "exit_handler"),
    *("pool_job", "pool_job_after_a_failure", "thread", "pool_job_of_an_async_task", "job_that_uses_the_loop"),
    "process_that_an_exit_handler_stops",
)
IN_PROCESS = """
import asyncio, pathlib, sys
import effects_app
from fencepost.worker.engine.python_tasks import tasks
from tests.support.tasks import outcome_of

tasks.HELPER_AFTER_S = 0  # for the process that only an exit handler stops

async def main():
    for name in sys.argv[1:]:
        outcome = await outcome_of(pathlib.Path(), getattr(effects_app, name))
        assert outcome.succeeded is not name.endswith("failure"), outcome

asyncio.run(main())
"""


@pytest.fixture
def effects(tmp_path, monkeypatch):
    """The file to which each task appends its name."""
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    shutil.copy(Path(commands.__file__).with_name("effects_app.py"), tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("EFFECTS", str(tmp_path / "effects"))
    application = import_module("effects_app")
    yield tmp_path / "effects"
    application.LOG.close()
    del sys.modules["effects_app"]


def test_in_process(effects, tmp_path):
    env = {**ENVIRON, "EFFECTS": str(effects), "PYTHONPATH": f"{tmp_path}:{ROOT}"}
    subprocess.run([sys.executable, "-c", IN_PROCESS, *TASKS], cwd=tmp_path, env=env, check=True, timeout=HANG_S)
    assert sorted(effects.read_text().split()) == sorted(TASKS)


async def run_isolated(folder, monkeypatch, names, *, is_forked):
    isolated = IsolatedTaskEngine(
        signatures(registry.registered()), commands.engine(folder), commands.HostClock(), folder
    )
    if not is_forked:
        monkeypatch.setenv("LD_NEW", "1")  # read at startup, so the fork server no longer fits
    for name in names:
        work = await submit(isolated, name, f"{folder.name}-{name}")
        outcome = await work.observe()
        work.release()
        assert outcome.succeeded is not name.endswith("failure"), outcome
        assert not outcome.succeeded or outcome.evidence.startswith(f"returned 'preloaded: {is_forked}'")


@pytest.mark.parametrize("is_forked", [True, False], ids=["forked", "new interpreter"])
async def test_isolated(effects, folder, monkeypatch, is_forked):
    await run_isolated(folder, monkeypatch, TASKS, is_forked=is_forked)
    assert effects.read_text().split() == list(TASKS)


@pytest.mark.parametrize("is_forked", [True, False], ids=["forked", "new interpreter"])
async def test_a_forced_exit_keeps_buffered_writes(effects, folder, monkeypatch, is_forked):
    await run_isolated(folder, monkeypatch, ["buffered_write_beside_an_endless_thread"], is_forked=is_forked)
    assert effects.read_text().split() == ["buffered_write_beside_an_endless_thread"]
