"""One `submit_many` from a client with default settings, against Procrastinate's `batch_defer`."""

import time
from collections.abc import Callable
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.peers import replicated
from bench.support import runners
from bench.support.delays import THREE_ZONES
from bench.support.processes import Failed
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from bench.support.table import print_line
from fencepost import Client, NewJob

JOBS: Final = 10_000
TARGET_S: Final = at_most(30)


def run(folder: Path, rounds: int) -> None:
    """Print the time that both take to store `JOBS` jobs in empty tables, with the delays of three zones."""
    folders = (folder / f"submit-many{n}" for n in count())
    measurements: dict[str, Callable[[], float]] = {"Fencepost": lambda: _submit_s(next(folders))}
    with replicated.running(next(folders), THREE_ZONES) as peers:
        if peers is not None:
            measurements["Procrastinate"] = partial(peers.batch_defer_s, JOBS)
        ours, theirs, *_ = *alternate(rounds, measurements).values(), []
    print_comparisons("Fencepost", "Procrastinate", [Comparison(f"{JOBS:,} jobs, s", ours, theirs, None, 2)])
    print_line(f"\nEvery round took {TARGET_S} s, without an error: {TARGET_S.verdict(max(ours))}")


def _submit_s(folder: Path) -> float:
    with runners.running(folder, runners.Setup(tls=True, delayed=True)) as voters:
        assert voters.delays is not None
        with Client.from_config(voters.cluster / "operator.toml") as client, voters.delays.applied(THREE_ZONES):
            start_s = time.perf_counter()
            client.submit_many({f"Order-{n}": NewJob("charge", {"order": n}) for n in range(JOBS)}, namespace="bench")
            elapsed_s = time.perf_counter() - start_s
            if (stored := sum(1 for _ in client.jobs())) != JOBS:
                raise Failed(f"{stored} of {JOBS} jobs were stored")
        voters.processes.kill(*voters.ports)
    return elapsed_s
