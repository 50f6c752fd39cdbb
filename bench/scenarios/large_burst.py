"""The rate and the cost per run of a burst of schedules, and of one ten times as large."""

from functools import partial
from itertools import count
from pathlib import Path

from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.jobs import Reading
from bench.support.product import Product
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import Comparison, alternate, at_least, print_comparisons


def run(folder: Path, rounds: int, build: Build, runs: int) -> None:
    """Measure a new cluster for each size in every round, and print the table."""
    folders = (folder / f"large-burst{n}" for n in count())
    sizes = {each: partial(lambda size: _measure(next(folders), build, size), each) for each in (10 * runs, runs)}
    large, small = (zip(*each, strict=True) for each in alternate(rounds, sizes).values())
    titles = ("Runs/s", "Owner CPU per run, µs", "Follower CPU per run, µs", "Worker CPU per run, µs")
    rows = zip(titles, large, small, (at_least(0.8), None, None, None), strict=True)
    print_comparisons(f"{10 * runs:,} due at once", f"{runs:,}", [Comparison(*each) for each in rows])


def _measure(folder: Path, build: Build, runs: int) -> list[float]:
    with runners.running(folder, runners.Setup(build)) as voters:
        product, before = Product(voters, MANY_SLOTS, noop_tasks.WORKER, target=noop_tasks.TARGET), list[Reading]()
        elapsed_s = product.burst_s(runs, on_due=lambda: before.append(product.reading()))
        after = product.reading()
        voters.processes.kill("worker", *voters.ports)
    used_s = (after.cpu_s[role] - before[-1].cpu_s[role] for role in ("owner", "follower 1", "worker"))
    return [round(runs / elapsed_s), *(round(1e6 * each / runs) for each in used_s)]
