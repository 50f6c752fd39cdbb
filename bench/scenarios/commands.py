"""Throughput of running `true`: the command engine against plain asyncio, and end to end."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

from bench.support import product
from bench.support.figures import quantile, ratio, spread
from bench.support.table import print_line, table
from fencepost.process.system import SystemClock
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.commands.command import CommandEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Binding, Claim, CommandTarget

DEFAULT_SLOTS: Final = 8
LATENCY_WINDOW_S: Final = 5


def run(folder: Path, rounds: int, commands: int, slots: int) -> None:
    """Run `true` through asyncio, the engine and a cluster in turn, `slots` at a time; print rates and latency."""
    (folder / "engine").mkdir()
    bare, engine, end_to_end = [], [], []
    with product.running(folder / "commands", slots, ("-m", "fencepost", "worker", "--config")) as system:
        system.add_catch_all_rule()
        start_delays_ms = system.start_delays_ms(1, LATENCY_WINDOW_S)
        for round_number in range(rounds):
            bare.append(asyncio.run(_commands_per_s(commands, slots, lambda _: _run_with_asyncio())))
            engine.append(asyncio.run(_engine_per_s(folder / "engine", round_number, commands, slots)))
            end_to_end.append(commands / system.burst_s(commands))
    table(
        [f"`true`, {slots} at a time", "commands/s", "ratio to asyncio", "target"],
        [
            ["asyncio: output in memory, no process tracking", spread(bare), "", ""],
            [
                "engine only: verifies that all descendants exited",
                spread(engine),
                ratio(engine, bare),
                "at least 0.7 x",
            ],
            [f"end to end, {commands:,} due at once", spread(end_to_end), ratio(end_to_end, bare), "at least 0.4 x"],
        ],
    )
    print_line(
        f"\nStart latency at one run per second, p50 / max: {median(start_delays_ms):,.0f} / {quantile(start_delays_ms, 1.0):,.0f} ms."
    )


async def _engine_per_s(folder: Path, round_number: int, commands: int, slots: int) -> float:
    with CommandEngine(folder, host_env=os.environ, clock=SystemClock(), secrets=SecretFiles(folder)) as engine:
        return await _commands_per_s(commands, slots, partial(_run_with_engine, engine, round_number))


async def _commands_per_s(commands: int, slots: int, run_command: Callable[[int], Awaitable[None]]) -> float:
    """Await `run_command(n)` for each command number, `slots` at a time, and return the rate."""
    semaphore = asyncio.Semaphore(slots)

    async def run_limited(number: int) -> None:
        """Await `run_command(number)` while holding the semaphore."""
        async with semaphore:
            await run_command(number)

    start_s = time.perf_counter()
    await asyncio.gather(*(run_limited(number) for number in range(commands)))
    return commands / (time.perf_counter() - start_s)


async def _run_with_asyncio() -> None:
    """Run `true` as a plain asyncio subprocess, as the baseline."""
    pipe, devnull = asyncio.subprocess.PIPE, asyncio.subprocess.DEVNULL
    await (await asyncio.create_subprocess_exec("true", stdin=devnull, stdout=pipe, stderr=pipe)).communicate()


async def _run_with_engine(engine: CommandEngine, round_number: int, number: int) -> None:
    """Run `true` through the engine and assert success; `round_number` and `number` make the run ID unique."""
    run_id = f"{round_number}-{number}"
    binding = Binding("c", 1, "bench", "s", "o", run_id, 1, "n", 1, "w", "i", "l", "d", "default")
    claim = Claim(binding, "s", "2026-01-01T00:00:00Z", "k", CommandTarget(("true",)), 0)
    work = await engine.submit(LaunchCapability(run_id, 1, 1, mint=MINT), claim)
    outcome = await work.observe()
    work.release()
    assert outcome.succeeded, outcome
