"""Like `probed_runner`, but records each long iteration as a `Stall`, which names the step that took most of it.

Usage: `python -m bench.support.step_probe FILE ARGUMENT...`.
"""

import gc
import selectors
import signal
import sys
import time
import traceback
from collections import defaultdict
from itertools import islice
from pathlib import Path
from types import FrameType
from typing import Final

from bench.support.figures import MS
from bench.support.probed_runner import MIN_RECORDED_MS
from bench.support.stall import Stall
from fencepost.main import main

SAMPLE_EVERY_S: Final = 0.02
"""The timer runs only during an iteration, so a short one takes no sample."""
NAMED_FRAMES: Final = 3


class SamplingSelector(selectors.EpollSelector):
    """Samples the stack between two polls."""

    path: Path

    def __init__(self) -> None:
        super().__init__()
        self._cpu_s_by_step, self._waited_s_by_step = defaultdict[str, float](float), defaultdict[str, float](float)
        self._collection: str | None = None
        self._began_cpu_s, self._began_s = time.thread_time(), time.perf_counter()
        self._sampled_cpu_s, self._sampled_s = self._began_cpu_s, self._began_s
        signal.signal(signal.SIGALRM, lambda _, frame: self._sample(frame))
        signal.siginterrupt(signal.SIGALRM, False)  # noqa: FBT003 - it takes no keyword
        gc.callbacks.append(self._on_collection)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Record the iteration that has just finished, then poll."""
        signal.setitimer(signal.ITIMER_REAL, 0)
        self._record_iteration()
        ready = super().select(timeout)
        self._cpu_s_by_step.clear()
        self._waited_s_by_step.clear()
        self._began_cpu_s, self._began_s = time.thread_time(), time.perf_counter()
        self._sampled_cpu_s, self._sampled_s = self._began_cpu_s, self._began_s
        signal.setitimer(signal.ITIMER_REAL, SAMPLE_EVERY_S, SAMPLE_EVERY_S)
        return ready

    def close(self) -> None:
        """Stop the timer, whose signal would kill the process while it exits."""
        signal.setitimer(signal.ITIMER_REAL, 0)
        super().close()

    def _record_iteration(self) -> None:
        wall_ms = round(MS * (time.perf_counter() - self._began_s))
        if wall_ms < MIN_RECORDED_MS:
            return
        cpu_ms = round(MS * (time.thread_time() - self._began_cpu_s))
        step = _describe_longest(self._cpu_s_by_step)
        if wall_ms > 2 * cpu_ms and self._waited_s_by_step:
            step += f"; waited {_describe_longest(self._waited_s_by_step)}"
        with self.path.open("a", encoding="utf-8") as file:
            print(Stall(cpu_ms, wall_ms, step).line, file=file)

    def _sample(self, frame: FrameType | None) -> None:
        """Charge a step with the time since the last sample. A long call into SQLite delays the signal's handler."""
        cpu_s, now_s, step = time.thread_time(), time.perf_counter(), self._collection or _name_step(frame)
        self._cpu_s_by_step[step] += cpu_s - self._sampled_cpu_s
        self._waited_s_by_step[step] += (now_s - self._sampled_s) - (cpu_s - self._sampled_cpu_s)
        self._sampled_cpu_s, self._sampled_s = cpu_s, now_s

    def _on_collection(self, phase: str, details: dict[str, int]) -> None:
        self._collection = f"garbage collection of generation {details['generation']}" if phase == "start" else None


def _describe_longest(seconds_by_step: dict[str, float]) -> str:
    """Name the longest step with its own time, which may be a small part of the iteration."""
    step = max(seconds_by_step, key=seconds_by_step.__getitem__, default=None)
    return "" if step is None else f"{round(MS * seconds_by_step[step])} ms in {step}"


def _name_step(frame: FrameType | None) -> str:
    """Return the product's innermost functions on a stack."""
    codes = (each.f_code for each, _ in traceback.walk_stack(frame))
    names = (each.co_qualname for each in codes if "/fencepost/" in each.co_filename)
    return " in ".join(islice(names, NAMED_FRAMES))


if __name__ == "__main__":
    SamplingSelector.path = Path(sys.argv.pop(1))
    selectors.DefaultSelector = SamplingSelector  # type: ignore[misc, assignment]  # asyncio has no other hook
    sys.exit(main())
