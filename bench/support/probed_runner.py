"""Runs a `fencepost` command, and appends the CPU milliseconds of each long event loop iteration to a file.

Usage: `python -m bench.support.probed_runner FILE ARGUMENT...`. A voter sends no heartbeat during an iteration.
"""

import selectors
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from bench.support.figures import MS
from fencepost.main import main

MIN_RECORDED_MS: Final = 5


class ProbedSelector(selectors.EpollSelector):
    """Measures the time between two polls, by the clock `now_s`."""

    path: Path
    now_s: Callable[[], float]
    _polled_s: float | None = None

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Record the iteration that has just finished, then poll."""
        if self._polled_s is not None and (used_ms := (self.now_s() - self._polled_s) * MS) >= MIN_RECORDED_MS:
            with self.path.open("a", encoding="ascii") as file:
                print(round(used_ms), file=file)
        ready = super().select(timeout)
        self._polled_s = self.now_s()
        return ready


def run_probed(now_s: Callable[[], float]) -> int:
    """Run the command line's `fencepost` command with the probe, and return its exit code."""
    ProbedSelector.now_s = staticmethod(now_s)
    ProbedSelector.path = Path(sys.argv.pop(1))
    selectors.DefaultSelector = ProbedSelector  # type: ignore[misc, assignment]  # asyncio has no other hook
    return main()


if __name__ == "__main__":
    sys.exit(run_probed(time.thread_time))  # other processes on the host do not inflate CPU time
