"""What a host gives to its processes: clocks, an executor, and places to die at."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

from tests.explore.simulate.loop import Incarnation, Loop
from tests.rigs.executor import ManualExecutor

EPOCH_MS = 1_700_000_000_000  # wall clock at virtual second 0


class Killed(BaseException):
    """The process has ended in the middle of a step; what runs of it still is only unwinding."""


class HostClock:
    """One host's clocks: monotonic since some boot, and a wall clock that is skewed and may step."""

    def __init__(self, loop: Loop, offset_s: float, skew_s: float) -> None:
        self._loop, self._offset_s = loop, offset_s
        self.skew_s = skew_s

    def mono_s(self) -> float:
        return self._loop.now_s + self._offset_s

    def wall_ms(self) -> int:
        return EPOCH_MS + round(1000 * (self._loop.now_s + self.skew_s))


class HostExecutor(ManualExecutor):
    """Does jobs a little later, one at a time, unless its process has ended."""

    def __init__(self, loop: Loop, life: Incarnation, delay_s: Callable[[], float]) -> None:
        super().__init__()
        self._loop, self._life, self._delay_s = loop, life, delay_s

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> "Future[Any]":
        future = super().submit(fn, *args, **kwargs)
        self._loop.after(self._delay_s(), self._life, self.run_next)
        return future


class CrashInjector:
    """Counts places where a process may die, and acts of its disk that may fail."""

    def __init__(self, die: Callable[[], None], alive: Callable[[], bool]) -> None:
        self._die, self._alive = die, alive
        self.crash_countdown: int | None = None  # how many more it passes
        self.disk_error_countdown: int | None = None  # how many more acts of its disk succeed

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Let nothing fail meanwhile."""
        saved, (self.crash_countdown, self.disk_error_countdown) = (
            (self.crash_countdown, self.disk_error_countdown),
            (None, None),
        )
        try:
            yield
        finally:
            self.crash_countdown, self.disk_error_countdown = saved

    def crash_point(self) -> None:
        """Die here, if this is the place; raises Killed, and in a process that has ended always."""
        if not self._alive():
            raise Killed
        if self.crash_countdown is not None:
            self.crash_countdown -= 1
            if self.crash_countdown <= 0:
                self.crash_countdown = None
                self._die()
                raise Killed

    def disk_operation(self, fault: Exception) -> None:
        """The same, before an act of the disk, which may fail."""
        self.crash_point()
        if self.disk_error_countdown is not None:
            self.disk_error_countdown -= 1
            if self.disk_error_countdown <= 0:
                raise fault
