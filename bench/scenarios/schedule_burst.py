"""The rate and the cost per run of schedules that are due at once, on a new cluster for each burst."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.jobs import Reading
from bench.support.product import Product
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import Figures, alternate, at_least, print_figures

RATE: Final = "Runs/s"


def run(folder: Path, rounds: int, builds: Sequence[Build], runs: int) -> None:
    """Compare the first build with any second."""
    folders = (folder / f"schedule-burst{n}" for n in count())
    measurements = {build.title: partial(_measure, folders, build, runs) for build in builds}
    print_figures(alternate(rounds, measurements), {RATE: at_least(1)})


def run_scaling(folder: Path, rounds: int, build: Build, runs: int) -> None:
    """Compare a burst of ten times `runs` with one of `runs`."""
    folders = (folder / f"large-burst{n}" for n in count())
    measurements = {f"{size:,} due at once": partial(_measure, folders, build, size) for size in (10 * runs, runs)}
    print_figures(alternate(rounds, measurements), {RATE: at_least(0.8)})


def _measure(folders: Iterator[Path], build: Build, runs: int) -> Figures:
    with runners.running(next(folders), runners.Setup(build)) as voters:
        product = Product(voters, MANY_SLOTS, noop_tasks.WORKER, target=noop_tasks.TARGET)
        before: list[Reading] = []  # a burst that was stored too late is repeated
        elapsed_s = product.burst_s(runs, on_due=lambda: before.append(product.reading()))
        after = product.reading()
        voters.processes.kill("worker", *voters.ports)
    figures: Figures = {RATE: round(runs / elapsed_s)}
    for role in ("owner", "follower 1", "worker"):
        figures[f"CPU per run, {role}, µs"] = round(1e6 * (after.cpu_s[role] - before[-1].cpu_s[role]) / runs)
    return figures
