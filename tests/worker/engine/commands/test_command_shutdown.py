"""A command that a host shutdown stops says so, and is never a success."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from fencepost.worker.engine.base import WorkRef
from tests.support.commands import engine, fifo, shell, start, wait_until_up

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]

AS_INIT = """
import asyncio, os, signal, sys
from pathlib import Path
from tests.support.commands import fifo, start, wait_until_up
async def main():
    assert os.getpid() == 1
    folder = Path(sys.argv[1])
    ready = fifo(folder)
    work = await start(folder, "sh", "-c", f"trap 'exit 0' TERM; echo up > {ready}; while :; do sleep 0.05; done")
    await wait_until_up(ready)
    for number in (signal.SIGSTOP, signal.SIGTERM, signal.SIGCONT):  # as systemd-shutdown does
        os.kill(-1, number)
    outcome = await work.observe()
    print(outcome.reason, outcome.evidence)
asyncio.run(main())
"""


async def running(folder, exit_code):
    """Start a command that exits with this code on SIGTERM."""
    ready = fifo(folder)
    script = f"trap 'exit {exit_code}' TERM; echo up > {ready}; while :; do sleep 0.05; done"
    work = await start(folder, "sh", "-c", script)
    await wait_until_up(ready)
    return work


@pytest.mark.parametrize(("exit_code", "reason"), [(0, "interrupted"), (3, "exit")])
async def test_an_interrupted_command_names_the_shutdown(folder, exit_code, reason):
    work = await running(folder, exit_code)
    work.interrupt()
    outcome = await work.observe()
    assert (outcome.succeeded, outcome.reason, outcome.exit_code) == (False, reason, exit_code)
    assert "shutdown of its host" in outcome.evidence


@pytest.mark.parametrize("requests", [("stop", "interrupt"), ("interrupt", "stop")])
@pytest.mark.parametrize(("exit_code", "reason"), [(0, "possibly_complete"), (3, "exit")])
async def test_a_cancellation_before_or_during_a_shutdown_decides_the_outcome(folder, requests, exit_code, reason):
    """As Failed, the run would notify someone, and a bulk rerun would start it again."""
    work = await running(folder, exit_code)
    for request in requests:
        getattr(work, request)()
    outcome = await work.observe()
    assert (outcome.reason, outcome.evidence, outcome.before_stop) == (reason, "", False)


@pytest.mark.parametrize(("cancelled", "reason"), [(False, "interrupted"), (True, "possibly_complete")])
async def test_the_next_incarnation_tells_a_shutdown_from_a_cancellation(folder, cancelled, reason):
    work = await running(folder, 0)
    work.stop() if cancelled else work.interrupt()
    await work.observe()
    ref = WorkRef(folder.name, 1, None, stop_requested=cancelled)
    assert engine(folder).late_outcome(ref).reason == reason
    assert (await engine(folder).reattach(ref).observe()).reason == reason


async def test_a_command_that_signals_its_keeper_is_no_shutdown(folder):
    outcome = await shell(folder, "sleep 0.1; kill $PPID")
    assert (outcome.succeeded, outcome.evidence) == (True, "")


async def test_a_command_that_the_init_system_terminates_is_no_success(folder):
    unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if (await asyncio.to_thread(subprocess.run, [*unshare, "true"], capture_output=True)).returncode:
        pytest.skip("needs the right to create a PID namespace")
    argv = [*unshare, sys.executable, "-c", AS_INIT, folder]
    done = await asyncio.to_thread(subprocess.run, argv, cwd=Path(__file__).parents[4], capture_output=True, text=True)
    assert done.stdout.startswith("interrupted stopped by the init system with SIGTERM"), done.stderr
