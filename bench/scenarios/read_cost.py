"""What a linearizable read costs three voters, beside a sequential `submit` on the same cluster."""

import time
from collections.abc import Callable
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.scenarios.submit_cost import SETTLE_S, US, settled_cluster
from bench.support import runners
from bench.support.builds import Build
from bench.support.rounds import Figures, alternate, at_most, print_figures
from fencepost import Client, Job

CALLS_SHARE: Final = 0.1
CPU: Final = "All voters' CPU per call, µs"
WRITTEN: Final = "Bytes written per call, on each voter"
TARGETS: Final = {CPU: at_most(0.5), WRITTEN: at_most(0.05)}


def run(folder: Path, rounds: int, build: Build, jobs: int) -> None:
    """Print the cost of `job.status()` over that of `submit`."""
    calls = max(1, round(CALLS_SHARE * jobs))
    with (
        settled_cluster(folder / "read-cost", runners.Setup(build)) as voters,
        Client.from_config(voters.cluster / "operator.toml") as client,
    ):
        orders = count()

        def submit() -> Job:
            return client.submit("bench.charge", namespace="bench", id=f"Order-{next(orders)}", delay="1d")

        job = submit()
        time.sleep(SETTLE_S)
        measure = partial(_measure, voters, calls)
        measurements = {"`job.status()`": partial(measure, job.status), "`submit`": partial(measure, submit)}
        print_figures(alternate(rounds, measurements), TARGETS)


def _measure(voters: runners.Runners, calls: int, call: Callable[[], object]) -> Figures:
    processes = voters.processes
    cpu_before_s = processes.total_cpu_s()
    written_before = sum(map(processes.written_bytes, voters.ports))
    for _ in range(calls):
        call()
    time.sleep(SETTLE_S)
    cpu_s = processes.total_cpu_s() - cpu_before_s
    written = sum(map(processes.written_bytes, voters.ports)) - written_before
    return {CPU: round(US * cpu_s / calls), WRITTEN: round(written / runners.VOTERS / calls)}
