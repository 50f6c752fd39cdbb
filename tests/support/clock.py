"""An asyncio loop whose clock jumps to the next timer: hours pass in milliseconds, and nothing sleeps."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from typing import Any


class _TimeSkippingSelector(selectors.DefaultSelector):
    now_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Return ready events without blocking. If there are none, advance `now_s` by `timeout`."""
        ready = super().select(0)
        if not ready:
            assert timeout is not None, "deadlock: all tasks are blocked and no timer is pending"
            self.now_s += max(timeout, 0.0)
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop that starts at time 0 and skips ahead whenever it would wait."""

    def __init__(self) -> None:
        self._timekeeper = _TimeSkippingSelector()
        super().__init__(self._timekeeper)

    def time(self) -> float:
        return self._timekeeper.now_s


class VirtualClock:
    """A host's clocks: monotonic time follows the loop, and wall time starts at `start_ms`.

    Attributes:
        step_ms: offset of the wall clock; change it to step the clock.
        suspended_s: time spent suspended, which the loop's clock does not count.
    """

    def __init__(self, start_ms: int, loop: VirtualLoop | None = None) -> None:
        self.step_ms, self.suspended_s, self._loop = start_ms, 0.0, loop

    def mono_s(self) -> float:
        return (self._loop or asyncio.get_running_loop()).time() + self.suspended_s

    def wall_ms(self) -> int:
        return self.step_ms + round(self.mono_s() * 1000)


def simulate(scenario: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run an async function to completion on a new `VirtualLoop`."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(scenario())
