"""Throughput, memory use and startup time with a large state."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any

from bench.scenarios.election import first_accepted
from bench.support import voters
from bench.support.figures import MS, Load, Shape, spread
from bench.support.member import leader_of
from bench.support.table import print_line, table
from bench.support.voters import Voters

SHAPE = Shape(64, 1)


def run(folder: Path, rows: int, repeats: int, warm_s: float, window_s: float) -> None:
    """Fill a new cluster with `rows` rows; print throughput and memory before and after, and restart times.

    Restarts of all voters and of one follower are each timed `repeats` times.
    """
    load = Load(SHAPE, warm_s, window_s)
    with voters.running(folder / "filled") as cluster:
        empty_rss, empty = _rss(cluster), [cluster.load_inside(load).ops_per_s for _ in range(repeats)]
        elapsed_s = cluster.fill(rows)
        filled, filled_rss = [cluster.load_inside(load).ops_per_s for _ in range(repeats)], _rss(cluster)
        all_ms = [_time_full_restart(cluster) * MS for _ in range(repeats)]
        fresh_rss = _rss(cluster)
        one_ms = [_time_follower_restart(cluster) * MS for _ in range(repeats)]
    print_line(
        f"\n### {rows:,} rows, written through the log in {elapsed_s:.1f} s ({rows / elapsed_s:,.0f} rows/s, 8 clients x 100)\n"
    )
    table(
        ["metric", "median (min-max)", "n"],
        [
            [f"ops/s, {SHAPE} inside, before filling", spread(empty), str(repeats)],
            [f"ops/s, {SHAPE} inside, filled", spread(filled), str(repeats)],
            ["filled / before", f"{median(filled) / median(empty):.2f} x", ""],
            ["RSS of a voter, new, MiB", spread(empty_rss), "3 voters"],
            ["RSS of a voter, filled and after load, MiB", spread(filled_rss), "3 voters"],
            ["RSS of a voter, filled and restarted, MiB", spread(fresh_rss), "3 voters"],
            ["all three kill -9 and started: ms to the first accepted change", spread(all_ms), str(repeats)],
            ["a follower kill -9 and started: ms until it has caught up", spread(one_ms), str(repeats)],
        ],
    )


def _rss(cluster: Voters) -> list[float]:
    """Wait for a leader, then return each voter's resident memory in MiB."""
    leader_of(cluster)
    return [cluster.processes.rss_mib(name) for name in cluster.ports]


def _time_full_restart(cluster: Voters) -> float:
    """Kill all voters; return the seconds from restarting their processes to the first accepted change."""
    leader_of(cluster)
    cluster.processes.kill(*cluster.ports)
    start_s = time.perf_counter()
    for name in cluster.ports:
        cluster.start(name)
    return asyncio.run(first_accepted(cluster, list(cluster.ports.values()))) - start_s


def _time_follower_restart(cluster: Voters) -> float:
    """Kill a follower; return the seconds from restarting it until it has caught up."""
    leader = leader_of(cluster)
    follower = next(name for name in cluster.ports if name != leader)
    cluster.processes.kill(follower)
    target = cluster.status(leader)["applied_index"]
    start_s = time.perf_counter()
    cluster.start(follower)
    cluster.processes.wait_for(f"{follower} to catch up", _caught_up(cluster, follower, target))
    return time.perf_counter() - start_s


def _caught_up(cluster: Voters, name: str, index: int) -> Callable[[], bool]:
    """Return a predicate for whether voter `name` knows a leader and has applied log entry `index`."""

    def has_caught_up() -> bool:
        """Query whether the voter knows a leader and has applied `index`; False if it is unreachable."""
        status: Any = cluster.status(name)
        return bool(status and status["leader"] and status["applied_index"] >= index)

    return has_caught_up
