"""The task of `round-trip`. It is apart from `noop_tasks`, which builds without `store_result` must import."""

from typing import Final

from bench.support import effects
from fencepost import task

WORKER: Final = ("-m", "fencepost", "worker", "--tasks", __name__, "--config")


@task("bench.quote", store_result=True)
async def quote(order: int) -> int:
    """Record that the job ran, and return a value to its caller."""
    effects.record(order)
    return order
