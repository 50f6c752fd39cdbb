"""Runs a `fencepost` command, and appends the CPU milliseconds of each long event loop iteration to a file.

Usage: `python -m bench.support.probed_runner FILE ARGUMENT...`. A voter sends no heartbeat during an iteration.
"""

import selectors
import sys
import time
from pathlib import Path
from typing import Final

from bench.support.figures import MS
from fencepost.main import main

MIN_RECORDED_MS: Final = 5


class ProbedSelector(selectors.EpollSelector):
    """Measures the calling thread's CPU time between two polls, which other processes on the host do not inflate."""

    path: Path
    _polled_s: float | None = None

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Record the iteration that has just finished, then poll."""
        if self._polled_s is not None and (used_ms := (time.thread_time() - self._polled_s) * MS) >= MIN_RECORDED_MS:
            with self.path.open("a", encoding="ascii") as file:
                print(round(used_ms), file=file)
        ready = super().select(timeout)
        self._polled_s = time.thread_time()
        return ready


if __name__ == "__main__":
    ProbedSelector.path = Path(sys.argv.pop(1))
    selectors.DefaultSelector = ProbedSelector  # type: ignore[misc, assignment]  # asyncio has no other hook
    sys.exit(main())
