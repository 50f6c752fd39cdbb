"""The seeds that each simulator runs in the scheduled search: fixed ones, and as many fresh ones."""

import os
from random import SystemRandom
from typing import NamedTuple

import pytest

BATCHES = 4
"""The default number runs in this many tests, so that an interrupted run loses little."""
FIRST_FIXED_SEED = 1_000
"""The gate's seeds start at 0."""


class Batch(NamedTuple):
    positions: range
    is_fresh: bool

    def draw(self) -> range:
        """Return the seeds. Call it in the test, because every pytest process must collect the same parameters."""
        first = SystemRandom().randrange(10**9) if self.is_fresh else FIRST_FIXED_SEED + self.positions.start
        return range(first, first + len(self.positions))


def batches(default: int, *labels: str) -> list:
    """Return a simulator's test parameters, each of which has `labels` and a `Batch`.

    FRESH_SEEDS in the environment replaces the number of fresh seeds. More add batches, so a journal stays valid.
    """
    fresh = int(os.environ.get("FRESH_SEEDS") or default)
    size = default // BATCHES
    parameters = []
    for name, total, mark in (("fixed", default, pytest.mark.exhaustive), ("fresh", fresh, pytest.mark.random)):
        for start in range(0, total, size):
            stop = min(start + size, total)
            batch = Batch(range(start, stop), is_fresh=name == "fresh")
            test_id = "-".join([*labels, name, f"{start + 1}-to-{stop}"])
            parameters.append(pytest.param(*labels, batch, id=test_id, marks=mark))
    return parameters
