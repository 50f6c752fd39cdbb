"""The number of fresh seeds that each simulator runs: its own default, or FRESH_SEEDS from the environment."""

import os

BATCHES = 4
"""The default number runs in this many tests, so that an interrupted run loses little."""


def batches(default: int) -> list[range]:
    """Split the seeds of one simulator into batches. A larger number adds batches, so a journal stays valid."""
    total = int(os.environ.get("FRESH_SEEDS") or default)
    size = default // BATCHES
    return [range(start, min(start + size, total)) for start in range(0, total, size)]


def batch_id(batch: range) -> str:
    return f"{batch.start + 1}-to-{batch.stop}"
