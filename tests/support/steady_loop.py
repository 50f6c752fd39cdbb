"""An event loop for tests with real sockets and threads, whose timeouts do not expire because the process stalled."""

import asyncio
import selectors
import time

MAX_BUSY_S = 0.002
MAX_WAIT_S = 0.05


class _TimekeepingSelector(selectors.DefaultSelector):
    """Keeps the loop's time in `now_s`."""

    def __init__(self):
        super().__init__()
        self.now_s = self._real_s = time.monotonic()

    def select(self, timeout=None):
        """Wait briefly for events, and advance `now_s` by the elapsed time, up to the wait plus `MAX_BUSY_S`."""
        wait_s, ready = 0.0, super().select(0)
        if not ready and timeout != 0:
            wait_s = min(timeout or MAX_WAIT_S, MAX_WAIT_S)
            ready = super().select(wait_s)
        before_s, self._real_s = self._real_s, time.monotonic()
        self.now_s += min(self._real_s - before_s, wait_s + MAX_BUSY_S)
        return ready


class SteadyLoop(asyncio.SelectorEventLoop):
    """Follows real time while idle, but counts little of the time that it spends running, blocked or descheduled."""

    def __init__(self):
        self._timekeeper = _TimekeepingSelector()
        super().__init__(self._timekeeper)

    def time(self):
        return self._timekeeper.now_s
