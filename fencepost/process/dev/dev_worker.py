"""What a worker does differently under `fencepost dev`: marked log lines, a debugger, and exiting for a reload."""

import asyncio
import threading
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Final

import structlog

from fencepost import dev_link
from fencepost.process.certificates import open_admission
from fencepost.process.daemon_thread import DaemonThread
from fencepost.process.dev.worker_output import OWN_LINE_KEY
from fencepost.process.shutdown import exit_after
from fencepost.process.worker.worker_startup import WorkerSetup
from fencepost.worker.admission.client import RequestFailed
from fencepost.worker.engine.python_tasks.tasks import Call
from fencepost.worker.protocol import Poll
from fencepost.worker.task import CURRENT_RUN, Run
from fencepost.worker.worker import Worker

_EXIT_S: Final = 3.0
_HEARTBEAT_S: Final = 1.0


def dev_log_processors() -> list[structlog.typing.Processor]:
    """Under `dev`, return a processor that marks the lines that are logged outside a task, which `dev` does not print."""
    return [] if dev_link.link_to_dev() is None else [_mark_own_line]


def _mark_own_line(_: object, __: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    return {OWN_LINE_KEY: True, **event} if CURRENT_RUN.get() is None else event


async def run_until_reload(worker: Worker, setup: WorkerSetup, calls: set[Call]) -> None:
    """Run the worker. Under `dev`, its tasks get a debugger, and a reload makes it finish its work and stop.

    Args:
        calls: the live set of in-process tasks.
    """
    if (link := dev_link.link_to_dev()) is None:
        await worker.run()
        return
    from fencepost.process.dev.dev_debugger import SharedTerminal, install_debugger  # noqa: PLC0415 - only `dev` needs pdb

    dev_link.send(link.socket, "incarnation", worker.incarnation)
    install_debugger(SharedTerminal(link, _Heartbeat(worker, setup).send_if_due), partial(_enter_debugger, calls))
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


class _Heartbeat:
    """Keeps the worker in contact while a debugger blocks its event loop. Its runs would otherwise become Unknown."""

    def __init__(self, worker: Worker, setup: WorkerSetup) -> None:
        """Create it in the loop's thread."""
        self._worker = worker
        self._setup = setup
        self._loop_thread = threading.get_ident()
        self._sender = DaemonThread("fencepost-heartbeat")  # started now, so that it belongs to no task
        self._sending: Future[None] | None = None
        self._due_s = 0.0

    def send_if_due(self) -> None:
        """Send a heartbeat in the background. Only the loop's thread blocks the loop, and may read the worker's state."""
        now_s = self._setup.clock.mono_s()
        is_sending = self._sending is not None and not self._sending.done()
        if threading.get_ident() != self._loop_thread or is_sending or now_s < self._due_s:
            return
        self._due_s = now_s + _HEARTBEAT_S
        self._sending = self._sender.submit(partial(asyncio.run, self._send(self._worker.heartbeat())))

    async def _send(self, poll: Poll) -> None:
        """Ignore the reply: the owner repeats its claims and stop requests."""
        config = self._setup.config
        async with open_admission(config, self._setup.folder.name if config.copies else "", self._setup.clock) as owner:
            with suppress(RequestFailed):
                await owner.poll(poll)
