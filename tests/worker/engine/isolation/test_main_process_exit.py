"""After its keeper's death, only the exit of a command's or isolated task's own process is reported as an exit."""

import os
import signal
import subprocess
import sys

import pytest
from msgspec.structs import replace

from fencepost.worker.engine.base import OutcomeUnknown
from fencepost.worker.engine.engines import ISOLATED_TASK, Engines
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.process_lock import NAME_FILE, has_task_exited
from fencepost.worker.ledger.recovery import recheck_lost
from fencepost.worker.ledger.row import LedgerRow, RowState
from tests.support import commands
from tests.support.fake_owner import claim
from tests.support.tasks import until

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]

WAIT = 'echo $$ > "$0"; exec sleep 600 <&- >&- 2>&-'
HIDING = f"exec env -i sh -c '{WAIT}' \"$0\""
"""It closes its files and clears its environment, so the worker does not kill it."""
LOCK_AND_EXEC = """
import os, pathlib, sys
from fencepost.worker.engine.linux.process_lock import hold_for_task
hold_for_task(pathlib.Path(sys.argv[1]))
os.execvp(sys.argv[2], sys.argv[2:])
"""


async def start(folder, script, *wrapper):
    """Return the work, the process that wrote its PID, and the keeper."""
    pipe = commands.fifo(folder)
    work = await commands.start(folder, *wrapper, "sh", "-c", script, str(pipe))
    process = await commands.read_process_from(pipe)
    commands.cleanup_stack.callback(host.send_signal, process.key, signal.SIGKILL)
    (keeper,) = commands.keepers(folder)
    commands.cleanup_stack.callback(host.send_signal, keeper, signal.SIGKILL)
    return work, process.key, keeper


async def kill(*processes):
    for each in processes:
        host.send_signal(each, signal.SIGKILL)
        await until(lambda each=each: not host.is_alive(each))


async def reports_exit_at_once(work):
    with pytest.raises(OutcomeUnknown) as raised:
        await work.observe()
    return raised.value.process_exited


def successor_finds_exit(folder, receipt, **fields):
    keepers = commands.engine(folder)
    engine = Engines(keepers, {ISOLATED_TASK: IsolatedTaskEngine({}, keepers, commands.HostClock(), folder)})
    binding = claim((folder.name, 1), incarnation="i", ledger="l").binding
    row = LedgerRow(binding=binding, reservation="x", reserved_ms=0, state=RowState.LOST, receipt=receipt, **fields)
    found = recheck_lost(row, engine)
    return found is not None and found.process_exited and not found.quiet


async def test_a_pid_confirms_an_exit_only_in_its_namespace_and_boot(folder):
    work, command, keeper = await start(folder, WAIT)
    await kill(keeper, command)
    assert await reports_exit_at_once(work)
    assert successor_finds_exit(folder, work.receipt)
    assert not successor_finds_exit(folder, replace(work.receipt, pid_namespace="1"))
    assert not successor_finds_exit(folder, replace(work.receipt, pid_namespace=""))  # from an older keeper
    assert not successor_finds_exit(folder, replace(work.receipt, execution_id="other/{}/{}".format(*command)))
    assert not successor_finds_exit(folder, None)


@pytest.mark.parametrize("script", [HIDING, f"({HIDING}) & wait"], ids=["command", "subprocess"])
async def test_a_survivor_that_closed_its_files_prevents_the_report(folder, script):
    work, survivor, keeper = await start(folder, script)
    await kill(keeper)
    assert not await reports_exit_at_once(work)
    assert not successor_finds_exit(folder, work.receipt)
    await kill(survivor)
    assert successor_finds_exit(folder, work.receipt)


def test_a_process_that_proc_hides_has_not_exited(monkeypatch):
    (pid, ticks), namespace = host.key_of(os.getpid()), host.pid_namespace()
    assert not host.is_exit_confirmed((pid, ticks), namespace)
    assert host.is_exit_confirmed((pid, ticks - 1), namespace)  # its PID was reused
    monkeypatch.setattr(host, "read_process", lambda _: None)
    assert not host.is_exit_confirmed((pid, ticks), namespace)


async def start_locking(folder):
    output = commands.output(folder).parent
    output.mkdir(parents=True)
    return await start(folder, HIDING, sys.executable, "-c", LOCK_AND_EXEC, str(output))


async def test_an_isolated_tasks_lock_outlasts_its_keeper_and_an_exec(folder):
    _, task, keeper = await start_locking(folder)
    await kill(keeper)
    assert not successor_finds_exit(folder, None, isolated_task=True)
    await kill(task)
    assert successor_finds_exit(folder, None, isolated_task=True)
    assert not successor_finds_exit(folder, None)  # no lock counts for a command


async def test_the_result_of_a_living_keeper_is_awaited(folder):
    work, task, keeper = await start_locking(folder)
    host.send_signal(keeper, signal.SIGSTOP)
    await until(lambda: host.read_process(keeper[0]).state == "T")
    await kill(task)
    assert not successor_finds_exit(folder, work.receipt, isolated_task=True)
    await kill(keeper)
    assert successor_finds_exit(folder, work.receipt, isolated_task=True)


def test_a_damaged_lock_name_confirms_nothing(tmp_path):
    assert not has_task_exited(tmp_path)
    subprocess.run([sys.executable, "-c", LOCK_AND_EXEC, tmp_path, "true"], check=True)
    assert has_task_exited(tmp_path)
    name = (tmp_path / NAME_FILE).read_bytes()
    for damaged in (b"", name[:-3], b"\xff" + name, name[:-1] + b"9" * 30 + b"\n"):
        (tmp_path / NAME_FILE).write_bytes(damaged)
        assert not has_task_exited(tmp_path)
