"""Runs commands as real processes. Waits are event-driven, with generous timeouts."""

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.commands.command import CommandEngine, CommandWork
from fencepost.worker.engine.commands.keeper_pool import read_record
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import CommandTarget
from tests.support.fake_owner import claim

LIMITS = Limits(stop_grace_s=5.0, leftover_grace_s=5.0, drain_s=0.2)
HOST_ENV = {"PATH": os.environ["PATH"], "HOME": "/tmp", "LANG": "C", "SECRET": "not passed on"}


class HostClock:
    def mono_s(self) -> float:
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000


cleanup_stack = ExitStack()
"""The engines of a test, which the fixture `kill_leftovers` closes."""


def engine(
    folder: Path,
    limits: Limits = LIMITS,
    users: Collection[str] = (),
    default_user: str | None = None,
    pipefail_shell=None,
) -> CommandEngine:
    """Return a command engine for one worker incarnation, closed when the test finishes."""
    folder.mkdir(exist_ok=True)
    made = CommandEngine(
        folder,
        host_env=HOST_ENV,
        clock=HostClock(),
        secrets=SecretFiles(folder / "secrets"),
        limits=limits,
        users=users,
        default_user=default_user,
        pipefail_shell=pipefail_shell,
    )
    return cleanup_stack.enter_context(made)


async def start(folder: Path, *argv: str, limits: Limits = LIMITS, **target: object) -> CommandWork:
    """Start a command in an engine of its own; its run id is the name of the folder."""
    return await submit(engine(folder, limits), folder.name, *argv, **target)


async def submit(engine: CommandEngine, run_id: str, *argv: str, **target: object) -> CommandWork:
    """Launch a command as attempt 1 of a run, with fencing token 7. `target` sets fields of its `CommandTarget`."""
    made = claim((run_id, 1), incarnation="i", ledger="l", target=CommandTarget(argv=argv, **target))
    return await engine.submit(LaunchCapability(run_id, 1, 7, mint=MINT), made)


async def run_to_completion(engine: CommandEngine, run_id: str, *argv: str, **target: object) -> Outcome:
    """Run a command to completion and release it, as a worker does."""
    work = await submit(engine, run_id, *argv, **target)
    async with asyncio.timeout(60):
        outcome = await work.observe()
    work.release()
    return outcome


async def shell(folder: Path, script: str, **options: object) -> Outcome:
    """Run a shell script in a new engine and return its outcome. `options` are those of `start`."""
    work = await start(folder, "sh", "-c", script, **options)
    async with asyncio.timeout(60):
        return await work.observe()


def fifo(folder: Path) -> Path:
    """Create a named pipe on which a command can signal progress."""
    path = folder / "so-far"
    os.mkfifo(path)
    return path


async def wait_until_up(path: Path) -> None:
    """Wait until a command has written to its named pipe."""
    assert await asyncio.to_thread(path.read_text) == "up\n"


async def read_process_from(path: Path) -> host.Process:
    """Read a PID from a named pipe and return its process, marked dead if it has already exited."""
    pid = int(await asyncio.to_thread(path.read_text))
    return host.read_process(pid) or host.Process(pid, 0, 0, 0, 0, "X", alive=False)


def spawn_unrelated(*argv: str, stdout: Path | None = None) -> subprocess.Popen[bytes]:
    """Start a process that belongs to no attempt."""
    with (stdout if stdout is not None else Path(os.devnull)).open("wb") as out:
        return subprocess.Popen(argv, stdout=out)


def is_alive(process: host.Process) -> bool:
    """Return whether this same process, rather than one that reused its PID, is still running."""
    now = host.read_process(process.pid)
    return now is not None and now.key == process.key and now.alive


def count_open_fds(pid: int | str = "self") -> int:
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def keepers(folder: Path) -> list[host.Key]:
    """Return the keepers that an engine had forked for a folder, by their records."""
    return [record.keeper for path in sorted((folder / "keepers").glob("*")) if (record := read_record(path))]


def live_processes(folder: Path) -> list[host.Process]:
    """Find the live processes of the run named after `folder`, by environment or keeper."""
    kept = [record for path in (folder / "keepers").glob("*") if (record := read_record(path))]
    keeper = next((record.keeper for record in kept if record.run_id == folder.name and not record.is_final), None)
    return host.find_related(folder.name, 1, keeper=keeper, leader=None)


def kill_all(folder: Path) -> None:
    """Kill the commands of `folder` and its subfolders, and close the engines."""
    for directory in (folder, *folder.iterdir()):
        for each in live_processes(directory):
            host.send_signal(each.key, signal.SIGKILL)
    cleanup_stack.close()


def output(folder: Path, kind: str = "out") -> Path:
    """Return the path of an output stream of the run named after `folder`."""
    return OutputFolder(folder / "output").directory(folder.name, 1) / kind
