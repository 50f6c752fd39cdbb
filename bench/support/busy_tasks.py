"""The tasks of a worker whose only slot is taken, so that their jobs wait."""

import asyncio

from fencepost import Run, task


@task("bench.blocked")
async def blocked(_: Run) -> None:
    """Hold a slot until the worker stops."""
    await asyncio.Event().wait()


@task("bench.fails_once")
async def fails_once(_: Run) -> None:
    """Give a retry another worker to wait for."""
