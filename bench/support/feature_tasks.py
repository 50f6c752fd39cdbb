"""The tasks of `features`."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from fencepost import task

WORKER: Final = ("-m", "fencepost", "worker", "--tasks", __name__, "--config")
_EXECUTOR: Final = ThreadPoolExecutor(4)
_background: set[asyncio.Task[None]] = set()


@task("bench.price", store_result=True)
async def price(order: int) -> int:
    return 2 * order


@task("bench.mail", pool="mail")
async def mail(order: int) -> None:
    """Return at once."""


@task("bench.refund")
async def refund(order: int) -> None:
    raise ConnectionError(f"order {order} was declined by bank {'ABCDEFG'[order % 7]}")


@task("bench.fan_out")
async def fan_out(count: int) -> None:
    """Return before `count` asyncio tasks and as many jobs of an executor have finished."""
    for _ in range(count):
        _background.add(pending := asyncio.create_task(asyncio.sleep(0.2)))
        pending.add_done_callback(_background.discard)
        _EXECUTOR.submit(int)
