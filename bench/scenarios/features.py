"""How the CPU time of each feature grows with its input, in the test client and through each interface of a cluster."""

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

import fencepost.testing
from bench.support import console, feature_tasks, runners
from bench.support.feature_steps import POOLS, ClientSteps, ClusterSteps
from bench.support.product import Product
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import Comparison, Figures, at_most, print_comparisons
from bench.support.submit import RATE_LIMIT
from bench.support.table import print_line

GROWTH: Final = 10
TARGET: Final = at_most(13)
"""Linear growth, with room for noise."""
WARM_UP_SIZE: Final = 7
MIN_JUDGED_MS: Final = 200
"""The voters' periodic work counts too, so a shorter step has no verdict."""


def run(folder: Path, size: int) -> None:
    """Print each step's CPU time for `size` items and for `GROWTH` times as many."""
    logging.disable()  # the tasks that fail
    with fencepost.testing.Client() as in_memory:
        _compare("The test client", size, lambda items: ClientSteps(in_memory, items).run())
    setup = runners.Setup(rate_limit=RATE_LIMIT, pools=("default", *POOLS))
    with runners.running(folder / "features", setup) as voters:
        console.start(voters)
        Product(voters, MANY_SLOTS, feature_tasks.WORKER, limit_pool=False)
        with fencepost.Client.from_config(voters.cluster / "operator.toml") as client:
            _compare("A cluster", size, lambda items: ClusterSteps(client, items, voters).run())
    logging.disable(logging.NOTSET)


def _compare(title: str, size: int, measure: Callable[[int], Figures]) -> None:
    measure(WARM_UP_SIZE)
    small, large = measure(size), measure(GROWTH * size)
    rows = [
        Comparison(step, [large_ms], [small[step]], TARGET if large_ms >= MIN_JUDGED_MS else None)
        for step, large_ms in large.items()
    ]
    print_line(f"\n### {title}\n")
    print_comparisons(f"{GROWTH * size:,} items", f"{size:,} items", rows)
