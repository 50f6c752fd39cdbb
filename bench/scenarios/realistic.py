"""Latency, and the rate at which stored jobs run, with slow disks and links."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

from bench.support import rig
from bench.support.builds import Build
from bench.support.delays import NO_DELAY, SLOW_DISKS, THREE_REGIONS, THREE_ZONES, Condition
from bench.support.rounds import alternate
from bench.support.table import table

CONDITIONS: Final = (THREE_ZONES, SLOW_DISKS, THREE_REGIONS, NO_DELAY)
BURSTS: Final = ((rig.BRIEF, rig.DEFAULT_SLOTS), (rig.NO_OP, rig.DEFAULT_SLOTS), (rig.NO_OP, rig.MANY_SLOTS))
SUBMIT, START = "`submit` returns, ms", "`submit` to start, ms"

Cell = tuple[str, str]
"""A row's title and a condition."""


def run(folder: Path, rounds: int, build: Build, conditions: Sequence[Condition]) -> None:
    """Measure every cell once per round, and print the table."""
    bursts: dict[Cell, Callable[[], float]] = {}
    with ExitStack() as stack:
        sizes = (rig.DEFAULT_SLOTS, rig.MANY_SLOTS)
        rigs = {slots: stack.enter_context(rig.running(folder / f"realistic{slots}", slots, build)) for slots in sizes}
        for task, slots in BURSTS:
            title = f"{task.title} on {slots} slots, runs/s"
            bursts |= {(title, str(each)): partial(rigs[slots].runs_per_s, task, each) for each in conditions}
        results = _measure_latencies(rigs[rig.DEFAULT_SLOTS], rounds, conditions) | alternate(rounds, bursts)
    _print_medians(results, [str(each) for each in conditions])


def _measure_latencies(cluster: rig.Rig, rounds: int, conditions: Sequence[Condition]) -> dict[Cell, list[float]]:
    by_condition = alternate(rounds, {str(each): partial(cluster.latency, each) for each in conditions})
    return {
        **{(SUBMIT, at): [each.submit_ms for each in found] for at, found in by_condition.items()},
        **{(START, at): [each.start_ms for each in found] for at, found in by_condition.items()},
    }


def _print_medians(results: Mapping[Cell, list[float]], columns: Sequence[str]) -> None:
    """Print one row per title, in order of measurement."""
    rows = [
        [
            title,
            *(f"{median(results[title, at]):,.0f}" for at in columns),
        ]
        for title in dict.fromkeys(title for title, _ in results)
    ]
    table(["Added fsync / round trip, ms", *columns], rows)
