"""The no-op task for `path --tasks`."""

from typing import Final

from fencepost import Run, task

WORKER: Final = ("-m", "fencepost", "worker", "--tasks", __name__, "--config")
TARGET: Final = 'call = { task = "bench.noop" }'


@task("bench.noop")
async def noop(_: Run) -> None:
    """Return at once."""
