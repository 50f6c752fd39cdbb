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
from bench.support.table import print_progress

TRIAL_JOBS: Final = 1_000
SETTLE_S: Final = 2.0
TIMEOUT_S: Final = 1_800.0
POLL_S: Final = 1.0  # each poll starts psql and a backend; durations come from the event table
COUNT_SUCCEEDED: Final = (
    "SELECT extract(epoch FROM clock_timestamp()), count(*) FROM procrastinate_jobs WHERE status = 'succeeded'"
)
INSERT: Final = (
    "SELECT cardinality(procrastinate_defer_jobs_v1(array_agg(ROW('default', 'noop', 0, NULL, NULL, '{}',"
    " to_timestamp(due))::procrastinate_job_to_defer_v1 ORDER BY due)))"
)
START_DELAYS: Final = (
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
    WorkerConfig(2, 10),
    WorkerConfig(2, 30),
    WorkerConfig(4, 10),
    WorkerConfig(6, 5),
    WorkerConfig(10, 5),  # a worker fetches one job per commit, so slow fsync favors more workers
)
LOW_LATENCY: Final = WorkerConfig(1, 10, listens=True)
"""For latency. Listening starts jobs sooner than polling, but only adds overhead under heavy load."""


class Procrastinate:
    """Procrastinate as a `jobs.System`.

    Attributes:
        config: the worker configuration for throughput; may change between measurements.
        processes: the workers.
    """

    def __init__(self, database: Postgres, python: str) -> None:
        """Create the schema in an empty database. `python` is the interpreter that has the package."""
        self._database = database
        self._python = python
        script = "from procrastinate.schema import SchemaManager; print(SchemaManager.get_schema())"
        schema = subprocess.run([python, "-c", script], capture_output=True, text=True, check=True).stdout
        database.query(schema)
        self.processes = Processes(database.folder)
        self._running_config: WorkerConfig | None = None
        self.config = WORKER_CONFIGS[0]

    def try_configs(self) -> Mapping[WorkerConfig, float]:
        """Print and return each worker configuration's rate in a trial burst; `config` is left at the last one."""
        rates = {}
        for config in WORKER_CONFIGS:
            self.config = config
            rates[config] = TRIAL_JOBS / self.burst_s(TRIAL_JOBS)
            print_progress(f"  trial with {config}: {rates[config]:,.0f}/s")
        return rates

    def start_delays_ms(self, jobs_per_s: int, seconds: int) -> list[float]:
        """Insert `jobs_per_s` jobs each second, when due; return each one's delay until a worker takes it.

        Its own periodic tasks are inserted half a second late, by design.
        First switches the workers to the `LOW_LATENCY` configuration.
        """
        self.start_workers(LOW_LATENCY)
        first_s = math.ceil(time.time() + 1)
        with subprocess.Popen(
            self._database.client_argv(), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True
        ) as client:
            assert client.stdin is not None
            for due_s in range(first_s, first_s + seconds):
                time.sleep(max(0.0, due_s - time.time()))
                client.stdin.write(f"{_insert_sql(jobs_per_s, due_s, 1)};\n")
                client.stdin.flush()
        self._wait_for_idle()
        return [
            float(delay_s) * MS
            for delay_s in self._database.query(f"{START_DELAYS} >= to_timestamp({first_s})").splitlines()
        ]

    def burst_s(self, jobs: int) -> float:
        """Start workers as in `config`, insert jobs due at once, and return the seconds until the last succeeds."""
        self.start_workers(self.config)
        due_s = math.ceil(time.time() + 1 + jobs / 2_000)
        self._insert_ahead(jobs, due_s, 1)
        start_s = max(due_s, time.time())  # slow insertion does not count against it
        time.sleep(max(0.0, start_s - time.time()))
        self._wait_for_idle()
        last = "SELECT extract(epoch FROM max(at)) FROM procrastinate_events WHERE type = 'succeeded'"
        return float(self._database.query(last)) - start_s

    def steady(self, offered_per_s: int, window_s: float) -> Steady:
        """Start workers as in `config`, queue `offered_per_s` jobs per second; measure rate and CPU for `window_s`."""
        self.start_workers(self.config)
        first_s = math.ceil(time.time() + offered_per_s / 500)
        self._insert_ahead(offered_per_s, first_s, math.ceil(SETTLE_S + window_s) + 1)
        time.sleep(max(0.0, first_s - time.time()) + SETTLE_S)
        before = self._reading()
        time.sleep(window_s)
        return before.until(self._reading())

    def stop(self) -> None:
        """Stop the workers. Idempotent."""
        self.processes.stop()
        self._running_config = None

    def _insert_ahead(self, jobs: int, first_s: int, seconds: int) -> None:
        """Insert `jobs` for each of `seconds` seconds, then vacuum and analyze, as autovacuum would in a longer run."""
        self._database.query(_insert_sql(jobs, first_s, seconds))
        self._database.query("VACUUM ANALYZE procrastinate_jobs")

    def start_workers(self, config: WorkerConfig) -> None:
        """Replace the running workers, unless they already match, and wait until the new ones register.

        The old workers' registrations are deleted from the database.
        """
        if config == self._running_config:
            return
        self.stop()
        self._database.query("DELETE FROM procrastinate_workers")  # killed workers leave their rows
        mode = "LISTEN" if config.listens else "POLL"
        conninfo = self._database.conninfo
        argv = [self._python, "-m", "bench.peers.procrastinate_worker", conninfo, str(config.concurrency), mode]
        for n in range(config.workers):
            self.processes.start(f"worker{n}", argv)
        self.processes.wait_for(
            f"{config.workers} Procrastinate workers",
            lambda: int(self._database.query("SELECT count(*) FROM procrastinate_workers")) == config.workers,
        )
        self._running_config = config

    def _reading(self) -> Reading:
        """Return the time, the number of succeeded jobs, and the CPU seconds of PostgreSQL and of all workers."""
        at, done = self._database.query(COUNT_SUCCEEDED).split("|")
        workers = sum(self.processes.cpu_s(f"worker{n}") for n in range(self.config.workers))
        return Reading(
            float(at), int(done), {"PostgreSQL": self._database.processes.cpu_s("postgres"), "workers": workers}
        )

    def _wait_for_idle(self) -> None:
        """Poll until no job is queued or running; raise `Failed` after `TIMEOUT_S`."""
        unfinished = "SELECT count(*) FROM procrastinate_jobs WHERE status IN ('todo', 'doing')"
        self.processes.wait_for(
            "all jobs to finish", lambda: self._database.query(unfinished) == "0", TIMEOUT_S, POLL_S
        )


def _insert_sql(jobs: int, first_s: int, seconds: int) -> str:
    """Return SQL that schedules `jobs` in each of `seconds` seconds from `first_s`."""
    due_times = f"generate_series({first_s}, {first_s + seconds - 1}) due"
    return f"{INSERT} FROM {due_times}, generate_series(1, {jobs})"
