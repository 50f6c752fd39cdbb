"""The tasks of the end-to-end scenarios."""

import asyncio
import time
from functools import cache
from pathlib import Path
from typing import Final

from bench.support import effects
from fencepost import Run, task

WORKER: Final = ("-m", "fencepost", "worker", "--tasks", __name__, "--config")
TARGET: Final = 'call = { task = "bench.noop" }'
CANARY_LOG: Final = "canary-starts.txt"
FIRST_FAILURE: Final = "first-failure"
"""A file in the working directory, which the first run of `bench.declined` creates."""


@task("bench.noop")
async def noop(_: Run) -> None:
    """Return at once."""


@task("bench.charge")
async def charge(_: Run, order: int) -> None:
    """Record that the job ran."""
    effects.record(order)


@task("bench.declined")
async def declined(_: Run, order: int) -> None:
    """Record that the job ran, and fail."""
    effects.record(order)
    _mark_first_failure()
    raise ConnectionError("the bank is down")


@cache
def _mark_first_failure() -> None:
    Path(FIRST_FAILURE).touch()


@task("bench.hangs")
async def hangs(_: Run, order: int) -> None:
    """Record that the job ran, and hold a slot until the worker stops."""
    effects.record(order)
    await asyncio.Event().wait()


@task("bench.fails_once")
async def fails_once(run: Run) -> None:
    """Fail the first attempt."""
    if run.attempt == 1:
        raise ConnectionError("the bank is down")


@task("bench.rejected")
async def rejected(_: Run, order: int) -> None:
    """Fail with an error that names the job."""
    raise ConnectionError(f"the bank is down for order {order}")


@task("bench.brief")
async def brief(_: Run) -> None:
    """Hold a slot for 50 ms."""
    await asyncio.sleep(0.05)


@task("bench.long")
async def long(_: Run) -> None:
    """Hold a slot until the worker stops."""
    await asyncio.Event().wait()


@task("bench.canary")
async def canary(run: Run) -> None:
    """Append the scheduled and the current Unix time to `CANARY_LOG` in the working directory."""
    with Path(CANARY_LOG).open("a", encoding="ascii") as log:  # noqa: ASYNC230 - a thread would add to the delay
        print(run.instant.timestamp(), time.time(), file=log)
