"""A one-second schedule that shares nothing with the load except the voters: not its namespace, pool or worker."""

import math
import sys
import time
from pathlib import Path
from typing import Final

from bench.support import noop_tasks
from bench.support.figures import MS
from bench.support.product import timestamp
from bench.support.runners import CANARY_POOL, Runners

LEAD_S: Final = 2


class Canary:
    """A one-second schedule with its own pool and worker, which shows whether other load delays its runs.

    Its task logs its start times to a file, so reading them costs the voters nothing.

    Attributes:
        first_s: Unix time of the first occurrence.
    """

    def __init__(self, voters: Runners) -> None:
        """Start the worker, apply the schedule and wait for its first run. The cluster needs `with_canary`."""
        self._log = voters.cluster.parent / noop_tasks.CANARY_LOG
        self._log.touch()
        voters.processes.start("canary", [sys.executable, *noop_tasks.WORKER, str(voters.cluster / "worker2.toml")])
        start_s = math.ceil(time.time()) + LEAD_S
        schedule = {"namespace": "canary", "name": "canary", "pool": CANARY_POOL, "call": {"task": "bench.canary"}}
        when = {"every_s": 1, "start": timestamp(start_s)}
        voters.post("/v1/apply", {"pools": [{"name": CANARY_POOL, "limit": 10}], "schedules": [schedule | when]})
        self.first_s = first_occurrence_s(start_s, applied_s=time.time())
        voters.processes.wait_for("the canary's first run", self._log.read_bytes)

    def due_count(self) -> int:
        """Return the number of occurrences that have fallen due so far."""
        return math.floor(time.time()) - self.first_s + 1

    def delays_ms(self, seconds: range) -> list[float]:
        """Return the start delay of each run that was due in these Unix seconds and has started."""
        return read_delays_ms(self._log, seconds)


def first_occurrence_s(start_s: int, applied_s: float) -> int:
    """Return when a one-second schedule first falls due. An interval counts from its apply, rounded up to a second."""
    return max(start_s, math.ceil(applied_s) + 1)


def read_delays_ms(log: Path, seconds: range) -> list[float]:
    """Read the start delays of the runs due in `seconds` from `DUE STARTED` lines, ignoring an unfinished line."""
    starts = (map(float, line.split()) for line in log.read_text(encoding="ascii").split("\n")[:-1])
    return [MS * (started_s - due_s) for due_s, started_s in starts if round(due_s) in seconds]
