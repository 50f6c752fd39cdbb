"""Drives Procrastinate with its own workers, inserting jobs through its SQL function."""

import math
import subprocess
import time
from collections.abc import Mapping
from typing import Final

import msgspec

from bench.peers.postgres import Postgres
from bench.support.figures import MS
from bench.support.jobs import Reading, Steady
from bench.support.processes import Processes

TRIAL: Final = 1_000
SETTLE_S: Final = 2.0
LONGEST_S: Final = 1_800.0
POLL_S: Final = 0.25
DONE: Final = (
    "SELECT extract(epoch FROM clock_timestamp()), count(*) FROM procrastinate_jobs WHERE status = 'succeeded'"
)
INSERT: Final = (
    "SELECT cardinality(procrastinate_defer_jobs_v1(array_agg(ROW('default', 'nothing', 0, NULL, NULL, '{}',"
    " to_timestamp(due))::procrastinate_job_to_defer_v1 ORDER BY due)))"
)
LATE: Final = (
    "SELECT extract(epoch FROM at - scheduled_at) FROM procrastinate_events e JOIN procrastinate_jobs j"
    " ON j.id = job_id WHERE type = 'started' AND scheduled_at"
)


class WorkerConfig(msgspec.Struct, frozen=True):
    """The number of worker processes and the concurrency of each.

    Attributes:
        listens: use LISTEN/NOTIFY instead of polling.
    """

    workers: int
    concurrency: int
    listens: bool = False

    def __str__(self) -> str:
        """Format as `WORKERS x CONCURRENCY`."""
        return f"{self.workers} x {self.concurrency}"


WORKER_CONFIGS: Final = (
    WorkerConfig(1, 10),
    WorkerConfig(2, 10),
    WorkerConfig(2, 30),
    WorkerConfig(4, 10),
    WorkerConfig(6, 5),
)
LOW_LATENCY: Final = WorkerConfig(1, 10, listens=True)
"""For latency. Listening starts jobs sooner than polling, but only adds overhead under heavy load."""


class Procrastinate:
    """Procrastinate as a `jobs.System`.

    Attributes:
        crew: the worker configuration for throughput; may change between measurements.
    """

    def __init__(self, database: Postgres, python: str) -> None:
        """Create the schema in an empty database. `python` is the interpreter that has the package."""
        self._database = database
        self._python = python
        script = "from procrastinate.schema import SchemaManager; print(SchemaManager.get_schema())"
        schema = subprocess.run([python, "-c", script], capture_output=True, text=True, check=True).stdout
        database.ask(schema)
        self._processes = Processes(database.folder)
        self._running_config: WorkerConfig | None = None
        self.crew = WORKER_CONFIGS[0]

    def try_configs(self) -> Mapping[WorkerConfig, float]:
        """Run a trial burst with each worker configuration and return the rates; `crew` is left at the last one."""
        seen = {}
        for crew in WORKER_CONFIGS:
            self.crew = crew
            seen[crew] = TRIAL / self.burst_s(TRIAL)
        return seen

    def late_ms(self, at_once: int, seconds: int) -> list[float]:
        """Insert `at_once` jobs each second, when due; return each one's delay until a worker takes it.

        Its own periodic tasks are inserted half a second late, by design.
        First switches the workers to the `LOW_LATENCY` configuration.
        """
        self._start_workers(LOW_LATENCY)
        first_s = math.ceil(time.time() + 1)
        with subprocess.Popen(
            self._database.client(), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True
        ) as client:
            assert client.stdin is not None
            for due_s in range(first_s, first_s + seconds):
                time.sleep(max(0.0, due_s - time.time()))
                client.stdin.write(f"{_insert(at_once, due_s, 1)};\n")
                client.stdin.flush()
        self._wait_for_idle()
        return [float(late) * MS for late in self._database.ask(f"{LATE} >= to_timestamp({first_s})").splitlines()]

    def burst_s(self, jobs: int) -> float:
        """Start the `crew` and insert jobs due at once; return the seconds until the last success is recorded."""
        self._start_workers(self.crew)
        due_s = math.ceil(time.time() + 1 + jobs / 2_000)
        self._database.ask(_insert(jobs, due_s, 1))
        began_s = max(due_s, time.time())  # slow insertion does not count against it
        time.sleep(max(0.0, began_s - time.time()))
        self._wait_for_idle()
        last = "SELECT extract(epoch FROM max(at)) FROM procrastinate_events WHERE type = 'succeeded'"
        return float(self._database.ask(last)) - began_s

    def steady(self, each_second: int, counted_s: float) -> Steady:
        """Start the `crew`, insert `each_second` jobs per second ahead, and measure rate and CPU for `counted_s`."""
        self._start_workers(self.crew)
        first_s = math.ceil(time.time() + each_second / 500)
        self._database.ask(_insert(each_second, first_s, math.ceil(SETTLE_S + counted_s) + 1))
        time.sleep(max(0.0, first_s - time.time()) + SETTLE_S)
        before = self._reading()
        time.sleep(counted_s)
        return before.until(self._reading())

    def stop(self) -> None:
        """Stop the workers. Idempotent."""
        self._processes.stop()
        self._running_config = None

    def _start_workers(self, crew: WorkerConfig) -> None:
        """Replace the running workers, unless they already match, and wait until the new ones register."""
        if crew == self._running_config:
            return
        self.stop()
        self._database.ask("DELETE FROM procrastinate_workers")  # killed workers leave their rows
        way = "LISTEN" if crew.listens else "POLL"
        conninfo = f"host={self._database.folder} user=postgres"
        argv = [self._python, "-m", "bench.peers.procrastinate_worker", conninfo, str(crew.concurrency), way]
        for n in range(crew.workers):
            self._processes.start(f"worker{n}", argv)
        self._processes.wait_for(
            f"{crew.workers} workers of procrastinate",
            lambda: int(self._database.ask("SELECT count(*) FROM procrastinate_workers")) == crew.workers,
        )
        self._running_config = crew

    def _reading(self) -> Reading:
        """Sample the finished job count and CPU times."""
        at, done = self._database.ask(DONE).split("|")
        workers = sum(self._processes.cpu_s(f"worker{n}") for n in range(self.crew.workers))
        return Reading(
            float(at), int(done), {"PostgreSQL": self._database.processes.cpu_s("postgres"), "workers": workers}
        )

    def _wait_for_idle(self) -> None:
        """Poll until no job is queued or running; raise `Failed` after `LONGEST_S`."""
        left = "SELECT count(*) FROM procrastinate_jobs WHERE status IN ('todo', 'doing')"
        self._processes.wait_for("all jobs to end", lambda: self._database.ask(left) == "0", LONGEST_S, POLL_S)


def _insert(jobs: int, first_s: int, seconds: int) -> str:
    """Return SQL that schedules `jobs` in each of `seconds` seconds from `first_s`."""
    instants = f"generate_series({first_s}, {first_s + seconds - 1}) due"
    return f"{INSERT} FROM {instants}, generate_series(1, {jobs})"
