"""TLS overhead: identical bursts on one cluster with TLS and one without.

Both run throughout and alternate every few seconds, so that noise affects both.
"""

from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench.scenarios.path import left_s, repeat
from bench.support import product
from bench.support.figures import ratio, spread
from bench.support.jobs import Size, Steady
from bench.support.table import print_line, table

WANTED: Final = "at least 0.9 x"


def run(folder: Path, most: int, size: Size) -> None:
    """Compare bursts on a plain and a TLS cluster for up to `most` rounds within --budget, and print the table."""
    turns: dict[bool, list[Steady]] = {False: [], True: []}
    with ExitStack() as clusters:
        by_tls = {
            tls: clusters.enter_context(product.running(folder / f"tls-{tls}", size.slots, tls=tls))
            for tls in (False, True)
        }

        def once() -> None:
            """Record one burst with TLS and one without, alternating the order between calls."""
            for tls in (False, True) if len(turns[True]) % 2 == 0 else (True, False):
                turns[tls].append(by_tls[tls].burst(size.burst))

        repeat(once, most, left_s)
    plain, encrypted = turns[False], turns[True]
    rates, costs = (
        [[figure(each) for each in turn] for turn in (plain, encrypted)] for figure in (_jobs_per_s, _cpu_ms_per_job)
    )
    print_line(f"\n{len(encrypted)} rounds of {size.burst:,} jobs due at once.\n")
    table(
        ["metric", "plain", "TLS", "TLS to plain", "target"],
        [
            ["jobs/s", *(spread(each, 0) for each in rates), ratio(rates[1], rates[0]), WANTED],
            ["CPU ms per job, all processes", *(spread(each, 2) for each in costs), ratio(costs[1], costs[0]), ""],
        ],
    )


def _jobs_per_s(seen: Steady) -> float:
    return seen.jobs_per_s


def _cpu_ms_per_job(seen: Steady) -> float:
    """Return the CPU time per job, summed over all processes."""
    return seen.whole_cpu_ms
