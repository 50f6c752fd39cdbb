"""TLS overhead: identical bursts on one cluster with TLS and one without.

Both run throughout and alternate every few seconds, so that noise affects both.
"""

from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench.support import product
from bench.support.budget import remaining_s, repeat
from bench.support.figures import ratio, spread
from bench.support.jobs import Steady, Workload
from bench.support.table import print_line, table

TARGET: Final = "at least 0.9 x"


def run(folder: Path, max_rounds: int, workload: Workload) -> None:
    """Compare bursts on a plain and a TLS cluster for up to `max_rounds` rounds within --budget, and print the table."""
    results: dict[bool, list[Steady]] = {False: [], True: []}
    with ExitStack() as clusters:
        by_tls = {
            tls: clusters.enter_context(product.running(folder / f"tls-{tls}", workload.slots, tls=tls))
            for tls in (False, True)
        }

        def run_round() -> None:
            """Record one burst with TLS and one without, alternating the order between calls."""
            for tls in (False, True) if len(results[True]) % 2 == 0 else (True, False):
                results[tls].append(by_tls[tls].burst(workload.burst))

        repeat(run_round, max_rounds, remaining_s)
    plain, encrypted = results[False], results[True]
    rates, costs = (
        [[figure(each) for each in rounds] for rounds in (plain, encrypted)]
        for figure in (_jobs_per_s, _cpu_ms_per_job)
    )
    print_line(f"\n{len(encrypted)} rounds of {workload.burst:,} jobs due at once.\n")
    table(
        ["metric", "plain", "TLS", "TLS to plain", "target"],
        [
            ["jobs/s", *(spread(each, 0) for each in rates), ratio(rates[1], rates[0]), TARGET],
            ["CPU ms per job, all processes", *(spread(each, 2) for each in costs), ratio(costs[1], costs[0]), ""],
        ],
    )


def _jobs_per_s(result: Steady) -> float:
    return result.jobs_per_s


def _cpu_ms_per_job(result: Steady) -> float:
    """Return the CPU time per job, summed over all processes."""
    return result.total_cpu_ms
