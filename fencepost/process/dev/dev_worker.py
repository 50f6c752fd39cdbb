"""What a worker does differently under `fencepost dev`: marked log lines, a debugger, and exiting for a reload."""

import asyncio
from concurrent.futures import Future
from functools import partial
from typing import Final

import structlog

from fencepost import dev_link
from fencepost.process.dev.worker_output import OWN_LINE_KEY
from fencepost.process.shutdown import exit_after
from fencepost.worker.engine.python_tasks.tasks import Call
from fencepost.worker.task import CURRENT_RUN, Run
from fencepost.worker.worker import Worker

_EXIT_S: Final = 3.0


def dev_log_processors() -> list[structlog.typing.Processor]:
    """Under `dev`, return a processor that marks the lines that are logged outside a task, which `dev` does not print."""
    return [] if dev_link.link_to_dev() is None else [_mark_own_line]


def _mark_own_line(_: object, __: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    return {OWN_LINE_KEY: True, **event} if CURRENT_RUN.get() is None else event


def await_predecessor() -> None:
    """Under `dev`, block until the worker that this one replaces has exited. Call it before importing the application."""
    if (link := dev_link.link_to_dev()) is not None:
        link.may_start.wait()


async def run_until_reload(worker: Worker, calls: set[Call]) -> None:
    """Run the worker. Under `dev`, its tasks get a debugger, and a reload makes it finish its work and stop.

    Args:
        calls: the live set of in-process tasks.
    """
    if (link := dev_link.link_to_dev()) is None:
        await worker.run()
        return
    from fencepost.process.dev.dev_debugger import SharedTerminal, install_debugger  # noqa: PLC0415 - only `dev` needs pdb

    dev_link.send(link.socket, "incarnation", worker.incarnation)
    install_debugger(SharedTerminal(link), partial(_enter_debugger, calls))
    draining = asyncio.get_running_loop().create_task(_drain_on_request(worker, link.reload_requested))
    try:
        await worker.run()
    finally:
        draining.cancel()


def is_reload_requested() -> bool:
    return (link := dev_link.link_to_dev()) is not None and link.reload_requested.done()


def exit_soon_under_dev() -> None:
    """Keep the application's threads from delaying a reload. Call it once the lifespans have exited."""
    if dev_link.link_to_dev() is not None:
        exit_after(_EXIT_S, status=0)


async def _drain_on_request(worker: Worker, request: Future[None]) -> None:
    await asyncio.wrap_future(request)
    await worker.drain_when_idle()


def _enter_debugger(calls: set[Call], run: Run) -> None:
    for call in calls.copy():
        if call.key == (run.id, run.attempt):
            call.enter_debugger()
