"""Detects code that blocks the tasks' event loop, while the loop is still blocked."""

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Sized
from contextlib import suppress
from typing import Final, NamedTuple

BLOCKED_S: Final = 1.0
_LASTING_CHECKS: Final = 3


class Stall(NamedTuple):
    """A blocked event loop.

    Attributes:
        culprit: None for a plain callback.
        location: the file and line that it is at.
        checks: how many checks in a row have found it.
    """

    culprit: asyncio.Task[object] | None
    location: str
    checks: int

    @property
    def is_lasting(self) -> bool:
        """Whether the loop may stay blocked for long, unlike one that works through many short blocking calls."""
        return self.checks >= _LASTING_CHECKS


class LoopWatchdog:
    """A thread that pings the loop while tasks run. It exits when the loop is closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop, calls: Sized, report: Callable[[Stall | None], None]) -> None:
        """`loop` is the running one, or that of the main thread.

        `report` is called in the watchdog's thread: at each check during a stall, and with None after it.
        """
        self._loop = loop
        is_running_here = loop is asyncio.get_running_loop()
        self._loop_thread = threading.get_ident() if is_running_here else threading.main_thread().ident or 0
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
        """Ping the loop, and report the code that is running at consecutive checks while a ping is unanswered."""
        answered = threading.Event()
        answered.set()
        suspect, checks = None, 0
        while not self._loop.is_closed():
            current = asyncio.current_task(self._loop)
            with suppress(RuntimeError):  # a loop has just closed
                if not answered.is_set() and current is suspect:
                    checks += 1
                    self._report(Stall(current, self._locate(), checks))
                elif checks:
                    checks = 0
                    self._report(None)
                if answered.is_set() and self._calls:
                    answered.clear()
                    self._loop.call_soon_threadsafe(answered.set)
            suspect = current
            time.sleep(BLOCKED_S)

    def _locate(self) -> str:
        frame = sys._current_frames().get(self._loop_thread)  # noqa: SLF001 - documented, despite its name
        return "" if frame is None else f"{frame.f_code.co_filename}:{frame.f_lineno}"
