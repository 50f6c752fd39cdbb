"""A simulated host's clocks, executor and crash injection."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

from tests.explore.simulate.loop import Lifetime, Loop
from tests.support.executor import ManualExecutor

EPOCH_MS = 1_700_000_000_000  # wall clock at virtual second 0


class Killed(BaseException):
    """Unwinds the stack of a process that was killed in the middle of a step."""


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
    """Runs jobs one at a time after a virtual delay, unless its process has died."""

    def __init__(self, loop: Loop, lifetime: Lifetime, delay_s: Callable[[], float]) -> None:
        super().__init__()
        self._loop, self._lifetime, self._delay_s = loop, lifetime, delay_s

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future = super().submit(fn, *args, **kwargs)
        self._loop.after(self._delay_s(), self._lifetime, self.run_next)
        return future


class CrashInjector:
    """Counts down to a process crash or a disk error. A countdown of None is disarmed."""

    def __init__(self, die: Callable[[], None], alive: Callable[[], bool]) -> None:
        self._die, self._alive = die, alive
        self.crash_countdown: int | None = None  # in crash points
        self.disk_error_countdown: int | None = None  # in disk operations

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Disarm both countdowns for the duration of the block."""
        saved, (self.crash_countdown, self.disk_error_countdown) = (
            (self.crash_countdown, self.disk_error_countdown),
            (None, None),
        )
        try:
            yield
        finally:
            self.crash_countdown, self.disk_error_countdown = saved

    def crash_point(self) -> None:
        """Count a crash point and kill the process at zero. Raise `Killed` if it is dead."""
        if not self._alive():
            raise Killed
        if self.crash_countdown is not None:
            self.crash_countdown -= 1
            if self.crash_countdown <= 0:
                self.crash_countdown = None
                self._die()
                raise Killed

    def disk_operation(self, fault: Exception) -> None:
        """Pass a crash point and count a disk operation; raise `fault` once the disk error countdown has expired."""
        self.crash_point()
        if self.disk_error_countdown is not None:
            self.disk_error_countdown -= 1
            if self.disk_error_countdown <= 0:
                raise fault
