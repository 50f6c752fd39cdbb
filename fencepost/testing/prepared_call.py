"""Calls one task inside its hooks, in the test's thread or event loop."""

import _signal  # type: ignore[import-not-found]  # typeshed omits it
import asyncio
import threading
from asyncio import sleep  # bound before a test can replace it
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import copy_context
from dataclasses import dataclass
from itertools import count
from typing import Final, NoReturn

from fencepost.log import get_logger
from fencepost.testing.virtual_loop import close_after, outside_event_loop
from fencepost.worker.engine.python_tasks.lifespans import BackgroundLoop
from fencepost.worker.engine.python_tasks.task_attempt import with_background_work
from fencepost.worker.engine.python_tasks.task_hooks import call_async, call_blocking, cancel_async, cancel_blocking
from fencepost.worker.engine.python_tasks.task_result import Result
from fencepost.worker.engine.tracked_work import instrumentation
from fencepost.worker.engine.tracked_work.tracking import Role, Tracker
from fencepost.worker.protocol import BACKGROUND, leftover_work
from fencepost.worker.task import CURRENT_TRACKER, Run, isolated_modules, registered_hooks

_STOP_GRACE_S: Final = 10.0
_HELPER_AFTER_S: Final = 10.0
"""Real time, and so shorter than a worker's."""
_POLL_S: Final = 0.005
_set_handler: Final = _signal.signal

_log = get_logger("testing")


@dataclass(slots=True)
class PreparedCall:
    """A task with its run and converted arguments.

    Attributes:
        interruption: what stopped the test during the call, such as Ctrl-C, `pytest.fail` or a cancellation. It fails
            the attempt like any exception, and is raised again once that is recorded.
        package: the task's top-level package.
    """

    function: Callable[[], object]
    run: Run
    is_async: bool
    package: str
    interruption: BaseException | None = None

    def call_blocking(self) -> Result:
        """Call a blocking task in this thread. A success waits for the work that it started."""
        tracker = Tracker(self.package)
        instrumentation.install()
        result = self._call_in_this_thread(tracker)
        try:
            for delay_s in self._delays_s(result, tracker):
                threading.Event().wait(delay_s)
        except BaseException as fault:  # noqa: BLE001 - raised again once the attempt is recorded
            self.interruption, result = fault, result._replace(unfinished=BACKGROUND)
        tracker.is_closed = True
        return with_background_work(result, tracker)

    async def call_async(self) -> Result:
        """Await an `async def` in its own asyncio task, or any other function in a thread.

        A success waits for the work that it started. A cancellation stops the task as a worker's shutdown does, and
        waits for the work that it has in flight.
        """
        tracker = Tracker(self.package)
        instrumentation.install()
        instrumentation.install_on_loop(asyncio.get_running_loop())
        running = asyncio.ensure_future(self._call_with(tracker))
        try:
            result = await asyncio.shield(running)
            for delay_s in self._delays_s(result, tracker):
                await sleep(delay_s)
            return with_background_work(result, tracker)
        except asyncio.CancelledError as cancellation:
            self.interruption = cancellation
            if self.is_async:
                cancel_async(running, self.run, tracker)
            else:
                cancel_blocking(self.run, tracker)
            result = await running
            if result.succeeded and not tracker.close_if_idle(Role.POSSIBLE_HELPER):
                tracker.cancel_tasks()
                return result._replace(unfinished=BACKGROUND)
            for _ in range(round(_STOP_GRACE_S / _POLL_S)):
                if not (result.gave_up and tracker.is_work_in_flight()):
                    break
                await sleep(_POLL_S)
            return result.with_work_of(tracker)
        finally:
            tracker.is_closed = True

    async def _call_with(self, tracker: Tracker) -> Result:
        if not self.is_async:  # the call's own thread is not work in flight
            return await asyncio.to_thread(self._call_in_this_thread, tracker)
        CURRENT_TRACKER.set(tracker)
        tracker.loop = asyncio.get_running_loop()
        return await call_async(self.function, self.run, (*registered_hooks(), self._note_interruption))

    def _call_in_this_thread(self, tracker: Tracker) -> Result:
        context, hooks = copy_context(), (*registered_hooks(), self._note_interruption)
        context.run(CURRENT_TRACKER.set, tracker)
        with _signals_as_on_a_worker(is_isolated=self.run.task in isolated_modules()):
            return context.run(call_blocking, self.function, self.run, hooks)

    def _delays_s(self, result: Result, tracker: Tracker) -> Iterator[float]:
        """Yield the times to sleep until a success's work has ended. It reads no clock, because a test may freeze it."""
        helper_poll = round(_HELPER_AFTER_S / _POLL_S)
        for poll in count() if result.succeeded and not result.unfinished else ():
            if poll == helper_poll:  # otherwise the test would be slow, or hang, without a reason
                work = tracker.running_work(Role.POSSIBLE_HELPER)
                _log.warning("task_work_still_running", task=self.run.task, work=work, fix=leftover_work.FIX)
            if tracker.close_if_idle(Role.POSSIBLE_HELPER if poll < helper_poll else Role.WORK) or tracker.killed:
                return
            yield _POLL_S

    @contextmanager
    def _note_interruption(self, _run: Run) -> Iterator[None]:
        try:
            yield
        except BaseException as fault:
            if not isinstance(fault, Exception | SystemExit | asyncio.CancelledError):
                self.interruption = fault
            raise


@contextmanager
def _signals_as_on_a_worker(*, is_isolated: bool) -> Iterator[None]:
    """Let only an isolated task set signal handlers, although the test may call any task in its main thread."""

    def refuse(*_: object) -> NoReturn:
        raise ValueError("signal only works in main thread of the main interpreter")

    if threading.current_thread() is not threading.main_thread():
        yield
        return
    outer, _signal.signal = _signal.signal, _set_handler if is_isolated else refuse  # behind `signal.signal`
    try:
        yield
    finally:
        _signal.signal = outer


class TaskLoop:
    """The event loop on which a blocking client runs `async def` tasks. As on a worker, they can share connections."""

    def __init__(self) -> None:
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)  # leaves the thread's current loop alone
        self._in_use = threading.Lock()
        close_after(self, self._runner.close)

    def run(self, coroutine: Coroutine[object, object, None]) -> None:
        """Run a coroutine while no task is being called."""
        with self._in_use:
            outside_event_loop(lambda: self._runner.run(coroutine, context=copy_context()))

    @contextmanager
    def running_in_background(self) -> Iterator[None]:
        """Keep the loop running during a blocking task, as a worker's does, unless it is running already."""
        if not self._in_use.acquire(blocking=False):
            yield
            return
        try:
            with BackgroundLoop(self._runner.get_loop()):
                yield
        finally:
            self._in_use.release()

    def call(self, call: PreparedCall) -> Result:
        """Run a task to its end. It gets a temporary loop if another is running, which may be waiting for this one."""
        if not self._in_use.acquire(blocking=False):
            return outside_event_loop(lambda: asyncio.run(call.call_async()))
        try:
            result = outside_event_loop(lambda: self._runner.run(call.call_async(), context=copy_context()))
        finally:
            self._in_use.release()
        if isinstance(call.interruption, asyncio.CancelledError):  # how `asyncio.Runner` delivers Ctrl-C
            call.interruption = KeyboardInterrupt()
        return result
