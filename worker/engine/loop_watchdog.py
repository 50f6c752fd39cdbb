"""Detects an asyncio task that blocks the event loop, while the loop is still blocked."""

import asyncio
import atexit
import sys
import threading
from collections.abc import Callable, Sized
from contextlib import suppress
from typing import Final

BLOCKED_S: Final = 1.0


class LoopWatchdog:
    """A thread that pings the loop while tasks run. It exits when the loop is closed or the interpreter exits."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, calls: Sized, report: Callable[[asyncio.Task[object], str], None]
    ) -> None:
        """Create it in the loop's thread. `report` receives the blocking task and its file and line, once per stall."""
        self._loop = loop
        self._loop_thread = threading.get_ident()
        self._calls = calls
        self._report = report
        self._thread: threading.Thread | None = None
        self._exiting = threading.Event()

    def start(self) -> None:
        """Start the thread unless it is running. A failure is ignored, and the next call tries again."""
        if self._thread is None:
            with suppress(RuntimeError):  # out of threads; the next call tries again
                thread = threading.Thread(target=self._watch, name="fencepost-watchdog", daemon=True)
                thread.start()
                self._thread = thread
                atexit.register(self._stop)

    def _stop(self) -> None:
        """End the thread. Its frame would keep the application's open files from being flushed and closed at exit."""
        if self._thread is not None and self._thread.is_alive():  # not in a forked child
            self._exiting.set()
            self._thread.join()

    def _watch(self) -> None:
        """Ping the loop, and report a task that is running at two consecutive checks while a ping is unanswered."""
        answered = threading.Event()
        answered.set()
        suspect = reported = None
        while not (self._loop.is_closed() or self._exiting.is_set()):
            current = asyncio.current_task(self._loop)
            if answered.is_set():
                reported = None
                if self._calls:
                    answered.clear()
                    with suppress(RuntimeError):  # the loop has just closed
                        self._loop.call_soon_threadsafe(answered.set)
            elif current is not None and current is suspect and current is not reported:
                frame = sys._current_frames().get(self._loop_thread)  # noqa: SLF001 - documented, despite its name
                if frame is not None:
                    self._report(current, f"{frame.f_code.co_filename}:{frame.f_lineno}")
                reported, frame = current, None
            suspect = current
            self._exiting.wait(BLOCKED_S)
        if not self._exiting.is_set():
            atexit.unregister(self._stop)
