"""Detects an asyncio task that blocks the event loop, while the loop is still blocked."""

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Sized
from contextlib import suppress
from typing import Final

BLOCKED_S: Final = 1.0


class LoopWatchdog:
    """A thread that pings the loop while tasks run. It exits when the loop is closed."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, calls: Sized, report: Callable[[asyncio.Task[object], str], None]
    ) -> None:
        """Create it in the loop's thread. `report` receives the blocking task and its file and line, once per stall."""
        self._loop = loop
        self._loop_thread = threading.get_ident()
        self._calls = calls
        self._report = report
        self._started = False

    def start(self) -> None:
        """Start the thread unless it is running. A failure is ignored, and the next call tries again."""
        if not self._started:
            with suppress(RuntimeError):  # out of threads; the next call tries again
                threading.Thread(target=self._watch, name="fencepost-watchdog", daemon=True).start()
                self._started = True

    def _watch(self) -> None:
        """Ping the loop, and report a task that is running at two consecutive checks while a ping is unanswered."""
        answered = threading.Event()
        answered.set()
        suspect = reported = None
        while not self._loop.is_closed():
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
            time.sleep(BLOCKED_S)
