"""What a worker does differently under `fencepost dev`: marking its log lines, and exiting for a reload."""

import asyncio
from concurrent.futures import Future
from typing import Final

import structlog

from fencepost.dev_link import reload_request
from fencepost.process.shutdown import exit_after
from fencepost.process.worker_output import OWN_LINE_KEY
from fencepost.worker.task import CURRENT_RUN
from fencepost.worker.worker import Worker

_EXIT_S: Final = 3.0


def mark_own_log_lines() -> None:
    """Mark the worker's own log lines. Tasks may log through the same structlog."""
    if reload_request() is None:
        return
    structlog.get_config()["processors"].insert(0, _mark_own_line)


def _mark_own_line(_: object, __: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    return {OWN_LINE_KEY: True, **event} if CURRENT_RUN.get() is None else event


async def run_until_reload(worker: Worker) -> None:
    """Run the worker. If `dev` requests a reload, it finishes its work and stops."""
    if (request := reload_request()) is None:
        await worker.run()
        return
    draining = asyncio.get_running_loop().create_task(_drain_on_request(worker, request))
    try:
        await worker.run()
    finally:
        draining.cancel()
    exit_after(_EXIT_S, status=0)


async def _drain_on_request(worker: Worker, request: Future[None]) -> None:
    await asyncio.wrap_future(request)
    await worker.drain_when_idle()
