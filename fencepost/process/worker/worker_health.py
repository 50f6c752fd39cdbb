"""Watches a worker's own process for stuck tasks, memory growth and starvation by CPU-bound tasks."""

import asyncio
import resource
import sys
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final

from fencepost.config.files import WorkerConfig
from fencepost.log import LogThrottle, get_logger
from fencepost.worker.engine.linux.survived_kills import SurvivedKills
from fencepost.worker.engine.python_tasks.tasks import Call
from fencepost.worker.restart_limits import find_blocked_pools
from fencepost.worker.stuck_slots import StuckSlots, write_stuck_slots
from fencepost.worker.worker import Worker

INTERVAL_S: Final = 1.0
_SAMPLES: Final = 10
_STARVED_S: Final = 1.0
"""The total delay of the last `_SAMPLES` checks. One request to a voter waits for the GIL many times."""
_BUSY_SHARE: Final = 0.1
"""Of one core. It is low because a container's CPU limit may allow no more."""
_LOG_EVERY_S: Final = 300.0
_MAX_LISTED: Final = 20
_STARVED: Final = "CPU-bound tasks starve this worker, which shares Python's GIL with them"

_log = get_logger("fencepost.worker")


class Starvation:
    """Decides whether other threads keep the event loop from running."""

    def __init__(self) -> None:
        self._delays_s = deque[float](maxlen=_SAMPLES)

    def observe(self, elapsed_s: float, task_cpu_s: float) -> bool:
        """Record how long a sleep of up to `INTERVAL_S` took; return whether the loop is starved."""
        is_busy = task_cpu_s >= _BUSY_SHARE * elapsed_s  # otherwise the whole process was paused
        delay_s = max(0.0, elapsed_s - INTERVAL_S)
        self._delays_s.append(delay_s if is_busy else 0.0)
        return sum(self._delays_s) >= _STARVED_S


class HealthMonitor:
    """Checks a worker once in each `INTERVAL_S`."""

    def __init__(
        self, worker: Worker, config: WorkerConfig, folder: Path, calls: set[Call], oom_kills: SurvivedKills | None
    ) -> None:
        """`folder` holds the ledger, and `calls` is the live set of in-process tasks. Only those need `oom_kills`."""
        self._worker = worker
        self._config = config
        self._folder = folder.absolute()
        self._calls = calls
        self._oom_kills = oom_kills
        self._starvation = Starvation()
        self._sample_began_s = 0.0
        self._cpu_before_s = 0.0
        self._throttle = LogThrottle(_LOG_EVERY_S)
        self._may_have_file = True  # from an earlier incarnation

    async def run(self, restart: Callable[[Worker, str], None] | None) -> None:
        """Check until cancelled. Call `restart` with the reason if the worker exceeds one of its limits."""
        # The stall that times out a poll also delays this loop, so its latest verdict would be out of date.
        self._worker.explain_lost_contact(self._check_starvation)
        try:
            while True:
                for each in self._calls:
                    each.poll_subprocesses()
                if self._oom_kills is not None:
                    self._oom_kills.update()
                blocked_pools = self._publish_stuck_slots()
                if restart is not None and not self._worker.is_draining:
                    limits = self._config.restart_limits
                    memory_mib = 0 if limits.max_memory_mib is None else resident_mib()
                    if why := limits.exceeded(blocked_pools=blocked_pools, memory_mib=memory_mib):
                        restart(self._worker, why)
                self._start_sample()
                await asyncio.sleep(INTERVAL_S)
                self._check_starvation()
        finally:
            self._worker.explain_lost_contact(lambda: None)  # without the sleeps, a long sample is not a stall
            if self._oom_kills is not None:
                self._oom_kills.clear()
            write_stuck_slots(self._folder, None)

    def _publish_stuck_slots(self) -> list[str]:
        """Update the file for `doctor`, and return the pools that stuck tasks block."""
        config = self._config
        stuck = [each for each in self._calls if each.is_stuck]
        blocked_pools = find_blocked_pools(config.slots, [each.pool for each in stuck])
        if stuck:
            name = f"{config.name}/{self._folder.name}" if config.copies else config.name
            labels = sorted(each.label for each in stuck)
            write_stuck_slots(self._folder, StuckSlots(name, labels, config.slots.of_kind("task"), blocked_pools))
        elif self._may_have_file:
            write_stuck_slots(self._folder, None)
        self._may_have_file = bool(stuck)
        return blocked_pools

    def _start_sample(self) -> None:
        self._sample_began_s = asyncio.get_running_loop().time()
        self._cpu_before_s = _other_threads_cpu_s()

    def _check_starvation(self) -> str | None:
        """End the current sample. If tasks starve the event loop, log them and return the explanation."""
        now_s = asyncio.get_running_loop().time()
        # A flood of short tasks also delays the loop, but isolation would not help those.
        suspects = sorted(each.label for each in self._calls if now_s - each.created_at_s >= INTERVAL_S)
        task_cpu_s = _other_threads_cpu_s() - self._cpu_before_s if suspects else 0.0
        is_starved = self._starvation.observe(now_s - self._sample_began_s, task_cpu_s)
        self._start_sample()
        if not is_starved:
            return None
        if self._throttle.allows(now_s):
            fix = 'set isolation="process" on those tasks, or use fewer slots'
            _log.warning("worker_starved", why=_STARVED, running=suspects[:_MAX_LISTED], fix=fix)
        return _STARVED


def _other_threads_cpu_s() -> float:
    return time.process_time() - time.thread_time()


def resident_mib() -> int:
    """Return this process's resident memory, or its peak if /proc cannot be read."""
    try:
        pages = int(Path("/proc/self/statm").read_text().split()[1])
    except OSError:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak >> (20 if sys.platform == "darwin" else 10)
    return pages * resource.getpagesize() >> 20
