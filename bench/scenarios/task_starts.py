"""CPU time of one no-op task, from submission to outcome, in process and isolated. Excludes the ledger and voters."""

import asyncio
import os
import statistics
import time
from pathlib import Path

from bench.support.table import table
from fencepost.process.system import SystemClock
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import Engine
from fencepost.worker.engine.commands.command import CommandEngine
from fencepost.worker.engine.commands.keeper_pool import read_record
from fencepost.worker.engine.engines import ISOLATED_TASK, Engines
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ledger.file import LOCK
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import Binding, Claim, TaskTarget
from fencepost.worker.task import registered


def run(folder: Path, rounds: int) -> None:
    """Create `folder`, run each kind of no-op task there, and print its median CPU time per start."""
    folder.mkdir()
    (folder / LOCK).touch()
    table(("task", "ms of CPU per start"), asyncio.run(_measure(folder, rounds)))


async def _measure(folder: Path, rounds: int) -> list[tuple[str, str]]:
    """Return each benchmark task's name and median CPU milliseconds per call, after a warm-up call."""
    from bench.support import start_tasks  # noqa: PLC0415 - registers tasks, which only this scenario needs

    tasks, clock, rows = signatures(registered()), SystemClock(), []
    with CommandEngine(folder, host_env=os.environ, clock=clock, secrets=SecretFiles(folder / "secrets")) as commands:
        isolated = IsolatedTaskEngine(tasks, commands, clock, folder, folder / LOCK)
        engine = Engines(commands, {"task": TaskEngine(tasks, clock, folder), ISOLATED_TASK: isolated}, isolated.names)
        for name, count in start_tasks.STARTS_PER_ROUND.items():
            await _call(engine, name, f"{name}-warm")
            costs_ms = []
            for round_number in range(rounds):
                before_s = _cpu_s(folder)
                for n in range(count):
                    await _call(engine, name, f"{name}-{round_number}-{n}")
                costs_ms.append(1000 * (_cpu_s(folder) - before_s) / count)
            rows.append((name, f"{statistics.median(costs_ms):.3g}"))
    return rows


async def _call(engine: Engine, task: str, run_id: str) -> None:
    """Run a task to completion through the engine and assert that it succeeded."""
    at = "2026-01-01T00:00:00Z"
    binding = Binding("c", 1, "demo", "s", at, run_id, 1, "node1", 1, "w1", "i", "l", "d", "default")
    claim = Claim(binding, "starts", at, "k" * 64, TaskTarget(task), 0)
    work = await engine.submit(LaunchCapability(run_id, 1, 1, mint=MINT), claim)
    outcome = await work.observe()
    work.release()
    assert isinstance(outcome, Outcome)
    assert outcome.succeeded, outcome


def _cpu_s(folder: Path) -> float:
    """Return the CPU time of this process, its keepers and the processes they reaped (proc(5), fields 14 to 17)."""
    keepers = [record.keeper[0] for path in (folder / "keepers").iterdir() if (record := read_record(path))]
    stats = [Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split() for pid in keepers]
    return time.process_time() + sum(int(ticks) for each in stats for ticks in each[11:15]) / os.sysconf("SC_CLK_TCK")
