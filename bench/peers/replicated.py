"""Procrastinate and DBOS on PostgreSQL with a synchronous standby, under the same delays as Fencepost."""

import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from bench.peers import packages, postgres
from bench.peers.comparison import time_program
from bench.peers.packages import MissingPrerequisite
from bench.peers.procrastinate import Procrastinate, WorkerConfig
from bench.support.delays import DIRECT_OFFSET, Condition
from bench.support.processes import ENVIRON, Failed
from bench.support.rig import DEFAULT_SLOTS, MANY_SLOTS
from bench.support.table import print_line, print_progress

T = TypeVar("T")

ONE_PROCESS: Final = WorkerConfig(1, DEFAULT_SLOTS)
"""The counterpart of one default Fencepost worker."""
PROCRASTINATE_CONFIGS: Final = {
    DEFAULT_SLOTS: (WorkerConfig(2, 4), WorkerConfig(4, 2), WorkerConfig(8, 1)),
    MANY_SLOTS: (WorkerConfig(4, 50), WorkerConfig(10, 5), WorkerConfig(10, 20), WorkerConfig(20, 5)),
}
"""Each process fetches one job per commit, so with delays the number of processes matters most."""
JOBS_PER_PROCESS: Final = 70
MAX_JOBS: Final = 800
DBOS_POLLS_MS: Final = (50, 10)
DBOS_JOBS: Final = {DEFAULT_SLOTS: 160, MANY_SLOTS: 1_000}


class ReplicatedPeers:
    """Measures no-op jobs per second, from the first start to the last recorded result."""

    def __init__(self, database: postgres.ReplicatedPostgres, python: str, condition: Condition) -> None:
        """`python` is the interpreter that has the peers' packages."""
        self._database, self._python, self._condition = database, python, condition
        self._queue = Procrastinate(database, python)

    def procrastinate_per_s(self, config: WorkerConfig) -> float:
        """Start the workers, run a burst, and stop them so that their polls do not disturb other measurements."""
        jobs = min(JOBS_PER_PROCESS * config.workers, MAX_JOBS)
        try:
            return jobs / self._queue.drain_s(jobs, config, self._database.delays.applied(self._condition))
        finally:
            self._queue.stop()

    def batch_defer_s(self, jobs: int) -> float:
        """Return the seconds that Procrastinate's client takes to store jobs in empty tables."""
        self._database.query("TRUNCATE procrastinate_jobs CASCADE")
        argv = [self._python, "-m", "bench.peers.procrastinate_defer", self._database.conninfo, str(jobs)]
        with self._database.delays.applied(self._condition):
            process = subprocess.run(argv, capture_output=True, text=True, env=ENVIRON, check=False)
        if process.returncode != 0:
            raise Failed(f"batch_defer: {process.stderr[-800:]}")
        return float(process.stdout)

    def dbos_per_s(self, slots: int, poll_ms: int) -> float:
        """Run a burst in one new process, from empty tables."""
        self._database.query("DROP SCHEMA IF EXISTS dbos CASCADE")
        port, jobs = self._database.port, DBOS_JOBS[slots]
        with self._database.delays.applied(self._condition):
            arguments = (port, port - DIRECT_OFFSET, slots, poll_ms)
            return jobs / time_program(self._python, "dbos_burst", jobs, arguments, self._database)

    def tune(self, slots: int) -> dict[str, Callable[[], float]]:
        """Try each peer's configurations with at most `slots` jobs at once; return the fastest measurements, by title."""
        config = _fastest({each: partial(self.procrastinate_per_s, each) for each in PROCRASTINATE_CONFIGS[slots]})
        poll_ms = _fastest({each: partial(self.dbos_per_s, slots, each) for each in DBOS_POLLS_MS})
        configs = (ONE_PROCESS, config) if slots == DEFAULT_SLOTS else (config,)
        return {
            **{f"Procrastinate, {_describe(each)}": partial(self.procrastinate_per_s, each) for each in configs},
            "DBOS": partial(self.dbos_per_s, slots, poll_ms),
        }


def _describe(config: WorkerConfig) -> str:
    return "one process" if config.workers == 1 else f"{config.workers} processes"


def _fastest(trials: Mapping[T, Callable[[], float]]) -> T:
    rates = {}
    for config, measure in trials.items():
        rates[config] = measure()
        print_progress(f"  trial with {config}: {rates[config]:,.0f}/s")
    return max(rates, key=rates.__getitem__)


@contextmanager
def running(folder: Path, condition: Condition) -> Iterator[ReplicatedPeers | None]:
    """Start the two servers and always stop them on exit; or print the missing prerequisite and yield None."""
    try:
        if postgres.find_bin_directory() is None:
            raise MissingPrerequisite(postgres.MISSING)  # noqa: TRY301 - reported like a missing package
        python = packages.python()
    except MissingPrerequisite as missing:
        print_line(f"Skipping the peers: {missing}.\n")
        yield None
        return
    folder.parent.chmod(0o711)  # the postgres user must reach its data directory
    with postgres.running(folder, postgres.ReplicatedPostgres) as database:
        yield ReplicatedPeers(database, python, condition)
