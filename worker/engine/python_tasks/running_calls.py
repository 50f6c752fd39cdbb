"""The set of running task calls, which also remembers those that have just finished."""

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from fencepost.worker.ports import Clock

_MAX_REMEMBERED: Final = 1_000


class _Labelled(Protocol):
    label: str


class RunningCalls[T: _Labelled](set[T]):
    """Changed only on the event loop. Finished calls are kept so that another thread can report which one stalled."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self.is_worker_stopping: Callable[[], bool] = lambda: False
        self.count_hangups: Callable[[], int] = lambda: 0
        self.report_leftovers: Callable[[tuple[str, int], str], None] = lambda _key, _evidence: None
        self._clock = clock
        self._finished = deque[tuple[float, str]](maxlen=_MAX_REMEMBERED)

    def finish(self, call: T) -> None:
        """Remove a call, if it is present."""
        if call in self:
            self._finished.append((self._clock.mono_s(), call.label))
            self.remove(call)

    def running_since(self, mono_s: float) -> list[str]:
        """Return the labels of the calls that are running, or finished at this time or later. Thread-safe."""
        running = {each.label for each in self.copy()}
        return sorted(running | {label for at_s, label in self._finished.copy() if at_s >= mono_s})
