"""The two event loops of a standalone worker, so that a task that blocks or breaks its loop cannot stop the worker.

Tasks keep the main thread, because only there can they set signal handlers, and because libraries assume it.
"""

import asyncio
import os
import signal
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, NamedTuple

from fencepost.process.shutdown import STOP_SIGNALS, exit_on_second_signal, on_signal
from fencepost.process.worker.green_threads import has_patched_threads
from fencepost.process.worker.hangup import notice_sighup
from fencepost.worker.engine.python_tasks.lifespans import BackgroundLoop
from fencepost.worker.engine.python_tasks.loops import call_on, run_despite_escapes, run_on

_MAX_SIGNALS: Final = 512


class EventLoops(NamedTuple):
    """The loop of the main thread, and the worker's. They may be the same one."""

    tasks: asyncio.AbstractEventLoop
    worker: asyncio.AbstractEventLoop

    def run[T](self, coroutine: Coroutine[object, object, T], on_escape: Callable[[BaseException], object]) -> T:
        """Run a coroutine, and any call of `on_escape`, on the worker's loop. Call it in the main thread."""
        finished = asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, self.worker), loop=self.tasks)
        return run_despite_escapes(
            self.tasks, finished, lambda fault: self.worker.call_soon_threadsafe(on_escape, fault)
        )


@contextmanager
def open_loops(*, has_tasks: bool) -> Iterator[EventLoops]:
    """Yield new loops. Under gevent there is one, because its threads share asyncio's record of the running task."""
    with ExitStack() as stack:
        tasks = worker = stack.enter_context(asyncio.Runner()).get_loop()
        if has_tasks and not has_patched_threads():
            worker = stack.enter_context(asyncio.Runner(loop_factory=asyncio.new_event_loop)).get_loop()
            stack.enter_context(BackgroundLoop(worker))
        yield EventLoops(tasks, worker)


class StopSignals:
    """Delivers SIGTERM and SIGINT to the worker's loop, even while the main thread is blocked and runs no handler.

    Python also writes each signal's number to one wakeup descriptor. This reads that, and passes the numbers on to the
    tasks' loop, whose descriptor it displaces. If a task's `add_signal_handler` takes it back, that loop calls `stop`.
    """

    def __init__(self, loops: EventLoops) -> None:
        """Create it on the worker's loop. Its pipe stays open, because a signal may arrive until the process exits."""
        self._loops = loops
        self._stop: Callable[[], None] = lambda: None
        self._is_stopping = False
        self._displaced_fd = -1
        self._read_fd, self._write_fd = os.pipe()
        os.set_blocking(self._write_fd, False)
        loops.worker.add_reader(self._read_fd, self._read_signals)

    async def listen(self, stop: Callable[[], None]) -> None:
        """Take the signals over, as `on_signal` does. `stop` may be called repeatedly."""
        self._stop = stop
        await run_on(self._loops.tasks, self._install())

    async def _install(self) -> None:
        on_signal(lambda: call_on(self._loops.worker, self._stop))
        if (displaced_fd := signal.set_wakeup_fd(self._write_fd)) != self._write_fd:
            self._displaced_fd = displaced_fd

    def _read_signals(self) -> None:
        numbers = os.read(self._read_fd, _MAX_SIGNALS)
        for number in numbers:
            if number == signal.SIGINT and self._is_stopping:
                exit_on_second_signal(number)
            if number in STOP_SIGNALS or (number == signal.SIGHUP and notice_sighup()):
                self._is_stopping = True
                self._stop()
        with suppress(OSError):  # its buffer is full
            os.write(self._displaced_fd, numbers)
