"""A command's whole process tree is killed with it, however a process detached, with real processes."""

import asyncio
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from fencepost import linux
from fencepost.worker.engine.base import OutcomeUnknown, WorkRef
from fencepost.worker.engine.commands.command import CommandWork
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.engine.linux import host
from fencepost.worker.outcome import Outcome
from tests.support.commands import (
    engine,
    fifo,
    is_alive,
    keepers,
    live_processes,
    output,
    read_process_from,
    shell,
    spawn_unrelated,
    start,
    wait_until_up,
)
from tests.support.processes import wait_for

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]

SESSION = "setsid env -i sh -c 'echo $$ > {so_far}; exec sleep 303' >/dev/null 2>&1 &"
"""Leaves session, group, environment and output, and says its pid once it has."""
DAEMON = """setsid env -i sh -c '(setsid sh -c "echo \\$\\$ > {so_far}; exec sleep 303" &)' >/dev/null 2>&1;"""
"""The same, and its parents end at once: an orphan."""
DEAF = "setsid env -i sh -c 'trap \"\" TERM HUP; echo $$ > {so_far}; while :; do sleep 1; done' >/dev/null 2>&1 &"
"""As the first, and SIGTERM does not end it."""
HEIRS = "setsid env -i sh -c 'trap \"\" TERM; echo $$ > {so_far}; live() {{ sleep 0.01; live & exit; }}; live' >/dev/null 2>&1 &"
"""As the first, and it is forever replaced by a child of its own."""
ESCAPES = pytest.mark.parametrize("escape", [SESSION, DAEMON, DEAF, HEIRS], ids=["session", "daemon", "deaf", "heirs"])
SHORT = Limits(stop_grace_s=0.2, leftover_grace_s=0.2, drain_s=0.2, leftover_wait_s=0.2)


async def end_of(work: CommandWork) -> Outcome:
    async with asyncio.timeout(60):
        return await work.observe()


async def until_orphaned(folder: Path) -> None:
    """Wait until the parents of a started `DAEMON` have exited, leaving only it and the command."""
    await asyncio.to_thread(wait_for, "the daemon's parents to exit", lambda: len(live_processes(folder)) == 2)


@ESCAPES
async def test_c50_an_escaped_process_is_killed_on_stop(folder: Path, escape: str) -> None:
    so_far = fifo(folder)
    work = await start(folder, "sh", "-c", f"{escape.format(so_far=so_far)} sleep 600", limits=SHORT)
    escaped = await read_process_from(so_far)
    work.stop()
    outcome = await end_of(work)
    assert (outcome.succeeded, outcome.reason) == (False, "exit")
    assert not is_alive(escaped)
    assert live_processes(folder) == []


@ESCAPES
async def test_c50_an_escaped_process_is_killed_on_timeout(folder: Path, escape: str) -> None:
    so_far = fifo(folder)
    script = f"kill -STOP $PPID; {escape.format(so_far=so_far)} sleep 600"  # no timeout before the escape
    starting = asyncio.ensure_future(start(folder, "sh", "-c", script, limits=SHORT, timeout_ms=1_500))
    escaped = await read_process_from(so_far)
    (keeper,) = keepers(folder)
    host.send_signal(keeper, signal.SIGCONT)
    outcome = await end_of(await starting)
    assert (outcome.succeeded, outcome.reason) == (False, "timeout")
    assert not is_alive(escaped)
    assert live_processes(folder) == []


@ESCAPES
async def test_c50_an_escaped_process_is_killed_when_its_command_exits(folder: Path, escape: str) -> None:
    so_far, go = fifo(folder), folder / "go"
    os.mkfifo(go)
    work = await start(folder, "sh", "-c", f"{escape.format(so_far=so_far)} read go < {go}", limits=SHORT)
    escaped = await read_process_from(so_far)
    await asyncio.to_thread(go.write_text, "go\n")
    outcome = await end_of(work)
    assert outcome.is_interrupted
    assert "background process(es)" in outcome.evidence
    assert not is_alive(escaped)
    assert live_processes(folder) == []


async def test_concurrent_attempts_never_kill_each_others_processes(folder: Path) -> None:
    folders = [folder / "one", folder / "two"]
    works, escaped = [], []
    for each in folders:
        each.mkdir()
        so_far = fifo(each)
        works.append(await start(each, "sh", "-c", f"{DAEMON.format(so_far=so_far)} exec sleep 600"))
        escaped.append(await read_process_from(so_far))
        await until_orphaned(each)
    trees = [{each.pid for each in live_processes(one)} for one in folders]
    assert escaped[0].pid in trees[0]
    assert trees[0].isdisjoint(trees[1])
    works[0].stop()
    await end_of(works[0])
    assert live_processes(folders[0]) == []
    assert {each.pid for each in live_processes(folders[1])} == trees[1], "all of the other is alive"
    works[1].stop()
    await end_of(works[1])
    assert [is_alive(each) for each in escaped] == [False, False]


async def test_a_child_of_the_worker_itself_is_left_alone(folder: Path) -> None:
    own = spawn_unrelated("sleep", "1000")
    await shell(folder, "sleep 300 & exit 0", limits=SHORT)
    assert own.poll() is None
    own.kill()
    own.wait()


async def test_a_tree_that_lost_its_keeper_has_no_outcome(folder: Path) -> None:
    so_far, first, go = fifo(folder), folder / "first", folder / "go"
    os.mkfifo(first)
    os.mkfifo(go)
    script = f"{SESSION.format(so_far=first)} read pid < {first}; echo $pid > {so_far}; read go < {go}; kill -KILL $PPID; sleep 600"
    work = await start(folder, "sh", "-c", script, limits=SHORT)
    escaped = await read_process_from(so_far)
    await asyncio.to_thread(go.write_text, "go\n")  # only now: a keeper that is killed before it told has no work
    with pytest.raises(OutcomeUnknown, match=r"supervisor .* died"):
        await end_of(work)
    assert live_processes(folder) == [], "what can be found was ended"
    assert is_alive(escaped), "what cannot be found is the reason"
    host.send_signal(escaped.key, signal.SIGKILL)


@pytest.mark.parametrize("stopped", [True, False])
async def test_a_process_that_survives_sigkill_is_reported(folder: Path, *, stopped: bool) -> None:
    """With no time at all for SIGKILL, anything is late."""
    so_far, go = fifo(folder), folder / "go"
    os.mkfifo(go)
    limits = Limits(stop_grace_s=0.0, leftover_grace_s=0.0, kill_s=0.0, drain_s=0.2)
    script = f"{SESSION.format(so_far=so_far)} read go < {go}"
    work = await start(folder, "sh", "-c", script, limits=limits)
    escaped = await read_process_from(so_far)
    if stopped:
        work.stop()
    else:
        await asyncio.to_thread(go.write_text, "go\n")
    with pytest.raises(OutcomeUnknown, match=rf"0 s after SIGKILL; alive: .*\b{escaped.pid}\b") as raised:
        await end_of(work)
    assert raised.value.alive


async def test_a_process_outside_the_tree_that_holds_the_output_is_named(folder: Path) -> None:
    so_far, go = fifo(folder), folder / "go"
    os.mkfifo(go)
    work = await start(folder, "sh", "-c", f"echo $$ > {so_far}; read go < {go}")
    command = await read_process_from(so_far)
    outsider = spawn_unrelated("sleep", "1000", stdout=Path(f"/proc/{command.pid}/fd/1"))
    await asyncio.to_thread(go.write_text, "go\n")
    with pytest.raises(OutcomeUnknown, match=rf"still holds its output open: process\(es\) {outsider.pid}$"):
        await end_of(work)
    assert outsider.poll() is None, "it is not ours to end"
    outsider.kill()
    outsider.wait()


async def test_c50_a_stop_kills_children_and_grandchildren(folder: Path) -> None:
    so_far = fifo(folder)
    work = await start(folder, "sh", "-c", f'sleep 1000 & sh -c "sleep 1000 & echo up > {so_far}; wait" & wait')
    await wait_until_up(so_far)
    assert len(live_processes(folder)) == 4
    work.stop()
    work.stop()
    async with asyncio.timeout(60):
        outcome = await work.observe()
    assert (outcome.succeeded, outcome.exit_code) == (False, -signal.SIGTERM)
    assert live_processes(folder) == []


async def test_c50_a_child_that_left_the_session_is_killed_too(folder: Path) -> None:
    so_far = fifo(folder)
    work = await start(folder, "sh", "-c", f"setsid sh -c 'echo up > {so_far}; sleep 1000' & wait")
    await wait_until_up(so_far)
    work.stop()
    async with asyncio.timeout(60):
        await work.observe()
    assert live_processes(folder) == []


async def test_a_process_that_ignores_sigterm_is_killed_after_the_grace_period(folder: Path) -> None:
    so_far = fifo(folder)
    deaf = f"trap '' TERM; echo up > {so_far}; while :; do sleep 1; done"
    script = f'trap "" TERM; sh -c "{deaf}" & while :; do wait; done'
    work = await start(folder, "sh", "-c", script, limits=Limits(stop_grace_s=0.1, drain_s=0.2))
    await wait_until_up(so_far)
    work.stop()
    async with asyncio.timeout(60):
        outcome = await work.observe()
    assert outcome.exit_code == -signal.SIGKILL
    assert live_processes(folder) == []


async def test_a_stop_leaves_time_to_clean_up(folder: Path) -> None:
    so_far = fifo(folder)
    script = f"trap 'echo cleaned; exit 0' TERM; echo up > {so_far}; while :; do sleep 0.05; done"
    work = await start(folder, "sh", "-c", script)
    await wait_until_up(so_far)
    work.stop()
    async with asyncio.timeout(60):
        outcome = await work.observe()
    assert not outcome.succeeded, "it was stopped, whatever it says"
    assert outcome.exit_code == 0
    assert "cleaned" in output(folder).read_text()


async def test_c52a_a_grandchild_that_holds_stdout_does_not_hang_it(folder: Path) -> None:
    outcome = await shell(folder, "sleep 300 & echo hi; exit 0", limits=SHORT)
    assert outcome.is_interrupted
    assert output(folder).read_text() == "hi\n"
    assert "killed 1 background process(es)" in outcome.evidence
    assert output(folder, "err").read_text() == f"fencepost: {outcome.evidence}\n"
    assert live_processes(folder) == []


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
@pytest.mark.parametrize("is_joined", [True, False], ids=["joined", "abandoned"])
async def test_the_helpers_of_multiprocessing_are_not_reported_as_leftovers(folder, method, is_joined):
    program = (
        f"import multiprocessing, os, time; context = multiprocessing.get_context({method!r});"
        f"child = context.Process(target=time.sleep, args=({0 if is_joined else 300},)); child.start();"
        f"{'child.join()' if is_joined else 'os._exit(0)'}"
    )
    outcome = await end_of(await start(folder, sys.executable, "-c", program))
    assert outcome.succeeded is is_joined
    assert outcome.evidence.partition(" background")[0] == ("" if is_joined else "killed 1")
    assert live_processes(folder) == []


async def test_c52b_a_timeout_kills_the_tree(folder: Path) -> None:
    outcome = await shell(folder, "sleep 300 & wait", timeout_ms=100)
    assert (outcome.succeeded, outcome.reason) == (False, "timeout")
    assert live_processes(folder) == []


LAUNCHER = """
import asyncio, os, signal, sys, time
from pathlib import Path
sys.path.insert(0, sys.argv[2])
from tests.support.commands import start
async def main():
    folder = Path(sys.argv[1])
    script = 'read go; echo "$(head -c 300000 /dev/zero | tr "\\\\0" x)"; echo done > ' + str(folder / "done")
    await start(folder, "sh", "-c", script.replace("read go", "read go < " + str(folder / "go")))
    os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(main())
"""


async def test_after_kill_9_of_the_worker_the_command_runs_on(folder: Path) -> None:
    """It writes far more than a pipe usually holds to an output that nobody reads any more."""
    os.mkfifo(folder / "go")
    root = Path(__file__).parents[4]
    worker = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-c", LAUNCHER, str(folder), str(root)], check=False, capture_output=True
    )
    assert worker.returncode == -signal.SIGKILL, worker.stderr
    (orphan,) = live_processes(folder)
    handle = linux.pidfd_open(orphan.pid)
    (folder / "go").write_text("go\n")
    ended, _, _ = await asyncio.to_thread(select.select, [handle], [], [], 60)
    os.close(handle)
    assert ended
    assert (folder / "done").read_text() == "done\n"


GONE = """
import asyncio, os, signal, sys
from pathlib import Path
sys.path.insert(0, sys.argv[2])
from tests.support.commands import start
async def main():
    await start(Path(sys.argv[1]), "sh", "-c", sys.argv[3])
    os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(main())
"""


@pytest.mark.parametrize("receipt", [True, False], ids=["receipt kept", "no receipt"])
async def test_after_kill_9_of_the_worker_the_next_incarnation_sees_the_whole_tree(
    folder: Path, *, receipt: bool
) -> None:
    so_far = fifo(folder)
    script = f"{DAEMON.format(so_far=so_far)} exec sleep 600"
    arguments = [sys.executable, "-c", GONE, str(folder), str(Path(__file__).parents[4]), script]
    gone = spawn_unrelated(*arguments)
    escaped = await read_process_from(so_far)
    assert await asyncio.to_thread(gone.wait) == -signal.SIGKILL
    await until_orphaned(folder)
    (command,) = (each for each in live_processes(folder) if each.pid != escaped.pid)
    execution_id = f"{host.boot_id()}/{command.pid}/{command.started_ticks}" if receipt else None
    proof = engine(folder).check_liveness(WorkRef(folder.name, 1, execution_id)).description
    assert {str(command.pid), str(escaped.pid)} == set(proof.rpartition("process(es) ")[2].split(", "))
