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
from fencepost.worker.engine.command import CommandEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Binding, Claim, CommandTarget

CONCURRENCY: Final = 20
LATENCY_WINDOW_S: Final = 10


def run(folder: Path, rounds: int, commands: int, slots: int) -> None:
    """Run `true` through asyncio, the engine and a new cluster; print the rates and the cluster's start latency."""
    (folder / "engine").mkdir()
    ours, theirs = asyncio.run(_compare_rates(folder / "engine", rounds, commands))
    with product.running(folder / "commands", slots, ("-m", "fencepost", "worker", "--config")) as system:
        start_delays_ms = system.start_delays_ms(1, LATENCY_WINDOW_S)
        end_to_end = [commands / system.burst_s(commands) for _ in range(rounds)]
    table(
        ["`true`", "commands/s", "ratio to asyncio", "target"],
        [
            [f"asyncio, {CONCURRENCY} at once: output in memory, no process tracking", spread(theirs), "", ""],
            [
                f"engine only, {CONCURRENCY} at once: verifies that all descendants exited",
                spread(ours),
                ratio(ours, theirs),
                "at least 0.7 x",
            ],
            [f"end to end, {commands:,} due at once, {slots} slots", spread(end_to_end), "", "at least 300"],
        ],
    )
    print_line(
        f"\nStart latency at one run per second, p50 / max: {median(start_delays_ms):,.0f} / {quantile(start_delays_ms, 1.0):,.0f} ms."
    )


async def _compare_rates(folder: Path, rounds: int, commands: int) -> tuple[list[float], list[float]]:
    """Alternate between the engine and asyncio; return their rates per round, in that order."""
    ours, theirs = [], []
    with CommandEngine(folder, host_env=os.environ, clock=SystemClock(), secrets=SecretFiles(folder)) as engine:
        for round_number in range(rounds):
            theirs.append(await _commands_per_s(commands, lambda _: _run_with_asyncio()))
            ours.append(await _commands_per_s(commands, partial(_run_with_engine, engine, round_number)))
    return ours, theirs


async def _commands_per_s(commands: int, run_command: Callable[[int], Awaitable[None]]) -> float:
    """Await `run_command(n)` for each command number, `CONCURRENCY` at a time, and return the rate."""
    semaphore = asyncio.Semaphore(CONCURRENCY)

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
