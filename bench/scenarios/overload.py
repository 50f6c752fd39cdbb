"""Throughput, isolation between namespaces and recovery when more runs fall due than the cluster can execute."""

import math
import time
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.canary import Canary
from bench.support.figures import quantile
from bench.support.jobs import Steady
from bench.support.product import POLL_S, Product, sleep_until
from bench.support.rounds import Comparison, at_least, at_most, print_comparisons
from bench.support.table import print_line, table

WARM_S: Final = 5
RECOVERY_TIMEOUT_S: Final = 60


class Result(msgspec.Struct, frozen=True):
    """The measurements at one load.

    Attributes:
        canary_ms: start delays of the canary runs that were due in the window; skipped ones are absent.
        recovery_s: from the load's last occurrence until none is outstanding; inf on timeout.
        voter_mib: the highest peak resident memory of any voter.
    """

    steady: Steady
    canary_ms: Sequence[float]
    recovery_s: float
    voter_mib: float
    owner_changed: bool


def run(folder: Path, builds: Sequence[Build], loads: Sequence[int], seconds: int, slots: int) -> None:
    """Measure each number of one-second schedules for `seconds` on a new cluster, and print a table for each build."""
    folders = (folder / f"overload{n}" for n in count())
    by_load = [[_measure(next(folders), build, load, seconds, slots) for build in builds] for load in loads]
    for number, build in enumerate(builds):
        _print_build(build, loads, [results[number] for results in by_load], seconds)
        print_line("")
    if len(builds) > 1:
        rows = []
        for load, (ours, theirs) in zip(loads, by_load, strict=True):
            rows += _compare(load, ours, theirs)
        print_comparisons(builds[0].title, builds[1].title, rows)


def _compare(load: int, ours: Result, theirs: Result) -> list[Comparison]:
    no_lower, no_higher = at_least(1), at_most(1)
    return [
        Comparison(f"{load:,}: runs/s", [ours.steady.jobs_per_s], [theirs.steady.jobs_per_s], no_lower),
        Comparison(f"{load:,}: canary runs", [len(ours.canary_ms)], [len(theirs.canary_ms)], at_least(1)),
        Comparison(f"{load:,}: peak voter memory, MiB", [ours.voter_mib], [theirs.voter_mib], no_higher),
    ]


def _print_build(build: Build, loads: Sequence[int], results: Sequence[Result], seconds: int) -> None:
    peak_per_s = max(result.steady.jobs_per_s for result in results)
    columns = [format_column(result, seconds, peak_per_s) for result in results]
    table(
        [f"one-second schedules, {build.title}", *(f"{load:,}" for load in loads)],
        [[metric, *(column[metric] for column in columns)] for metric in columns[0]],
    )


def format_column(result: Result, seconds: int, peak_per_s: float) -> dict[str, str]:
    """Format one load's results by row heading. `peak_per_s` is the best rate of all loads, shown as 100%."""
    delays_ms = result.canary_ms or [math.inf]
    return {
        "runs/s": f"{result.steady.jobs_per_s:,.0f}",
        "share of the best column": f"{result.steady.jobs_per_s / (peak_per_s or math.inf):.0%}",
        "canary runs": f"{len(result.canary_ms)} of {seconds}",
        "canary delay in ms, p50 / max": f"{quantile(delays_ms, 0.5):,.0f} / {max(delays_ms):,.0f}",
        "recovery in s": f"{result.recovery_s:.1f}",
        "peak voter memory in MiB": f"{result.voter_mib:.0f}",
        "owner changed": "yes" if result.owner_changed else "no",
        **{f"CPU ms per run: {name}": f"{cpu_ms:.2f}" for name, cpu_ms in result.steady.cpu_ms.items()},
    }


def _measure(folder: Path, build: Build, schedules: int, seconds: int, slots: int) -> Result:
    """Start a cluster with a canary, load it for `WARM_S` plus `seconds`, and wait for it to recover.

    Returns throughput and canary delays after the warm-up, recovery time, peak memory and whether the owner changed.
    """
    with runners.running(folder, runners.Setup(build, with_canary=True)) as voters:
        cluster = Product(voters, slots, noop_tasks.WORKER, target=noop_tasks.TARGET)
        cluster.add_catch_all_rule()
        canary = Canary(voters)
        _, loaded = cluster.schedule_each_second(schedules, WARM_S + seconds + 1)
        window = loaded[WARM_S:-1]
        sleep_until(window.start)
        before = cluster.reading()
        sleep_until(window.stop)
        steady = before.until(cluster.reading())
        recovery_s = _wait_for_recovery(cluster, canary, schedules * len(loaded)) - loaded[-1]
        return Result(steady, canary.delays_ms(window), recovery_s, voters.peak_rss_mib(), cluster.owner_changed())


def _wait_for_recovery(cluster: Product, canary: Canary, occurrences: int) -> float:
    """Poll until the load's `occurrences` and the canary's are finished; return that Unix time, or inf on timeout."""
    deadline_s = time.monotonic() + RECOVERY_TIMEOUT_S
    while time.monotonic() < deadline_s:
        counts = cluster.run_counts()
        if sum(counts.values()) - counts["Pending"] - counts["Active"] >= occurrences + canary.due_count():
            return time.time()
        time.sleep(POLL_S)
    return math.inf
