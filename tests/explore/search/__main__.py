"""Walk every interleaving within small bounds: `python -m tests.explore.search [WALK …] [--short | --large] [--first]`.

Prints states, steps and seconds of each walk, and the shortest trace to each thing that is wrong. Exit code 1 if
anything is. `--large` has larger bounds and takes hours; `--first` stops at the first walk that finds something.
"""

import argparse
import logging
import os
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import structlog

from tests.explore.search.bounds import Bounds
from tests.explore.search.walk import SearchResult, walk
from tests.explore.search.walks import FULL, LARGE, SHORT


def show(found: SearchResult) -> None:
    """Print one search's statistics and counterexamples."""
    whole = "" if found.whole else ", cut off at the limit"
    clean = "" if found.traces else ", nothing wrong"
    print(
        f"{found.name:<10} {found.states:>9,} states ({found.checkpoints:,} of the checkpoint), {found.steps:>10,} steps,"
        f" {found.seconds:6.1f} s{whole}{clean}",
        flush=True,
    )
    for wrong, lines in sorted(found.traces.items(), key=lambda item: len(item[1])):
        print(f"  {wrong}")
        for n, line in enumerate(lines, 1):
            print(line if line.startswith(" ") else f"    {n:2}. {line}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore.search", description=__doc__)
    parser.add_argument("walks", nargs="*", help="names of walks; all if none is given")
    parser.add_argument("--short", action="store_true", help="only the short walks")
    parser.add_argument("--large", action="store_true")
    parser.add_argument("--first", action="store_true")
    parser.add_argument("--limit", type=int, default=3_000_000, help="states per walk (about 1 KB each)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    opts = parser.parse_args()
    listed = SHORT if opts.short else (*SHORT, *(LARGE if opts.large else FULL))
    chosen = [bounds for bounds in listed if not opts.walks or bounds.name in opts.walks]
    if not chosen:
        parser.error(f"no such walk; there are {', '.join(bounds.name for bounds in listed)}")
    states = violations = 0
    for found in _run_searches(chosen, first=opts.first, limit=opts.limit, jobs=opts.jobs):
        show(found)
        states += found.states
        violations += len(found.traces)
        if opts.first and violations:
            break
    print(f"{states:,} states, {violations} things wrong")
    return 1 if violations else 0


def _run_searches(chosen: list[Bounds], *, first: bool, limit: int, jobs: int) -> Iterator[SearchResult]:
    """Yield each search's result in order, using a process pool unless `jobs` is 1."""
    one = partial(walk, first=first, limit=limit)
    if jobs == 1:
        _silence_logs()
        yield from map(one, chosen)
        return
    with ProcessPoolExecutor(jobs, initializer=_silence_logs) as pool:
        yield from pool.map(one, chosen)


def _silence_logs() -> None:
    """Suppress product logging, which would print a line for every lost attempt."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))


if __name__ == "__main__":
    sys.exit(main())
