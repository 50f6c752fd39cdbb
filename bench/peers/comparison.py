"""Runs the end-to-end workload on each peer in turn, sharing one PostgreSQL server."""

import subprocess
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import msgspec

from bench.peers import packages, postgres
from bench.peers.packages import MissingPrerequisite
from bench.peers.postgres import Postgres
from bench.peers.procrastinate import Procrastinate, WorkerConfig
from bench.support.jobs import RoundResult, Workload, measure_round
from bench.support.processes import ENVIRON, Failed
from bench.support.table import table

NAMES: Final = ("procrastinate", "pgqueuer", "dbos", "apscheduler")
TIMEOUT_S: Final = 1_800
BURST_PROGRAMS: Final = (
    ("pgqueuer", "PgQueuer, defaults", ()),
    ("pgqueuer", "PgQueuer, batches of 100", (100,)),
    ("dbos", "DBOS", ()),
)
"""The peer, row heading and extra arguments of each `PEER_burst` run."""


class PeerResults(msgspec.Struct, frozen=True):
    """The peers' results in one round; None or absent for those that were not selected.

    Attributes:
        burst_per_s: jobs per second in the smaller burst, by row heading.
        started_s: seconds until APScheduler had started the whole large burst.
    """

    procrastinate: RoundResult | None
    burst_per_s: Mapping[str, float]
    started_s: float | None


class Peers:
    """Measures the peers. The first round selects Procrastinate's fastest worker configuration."""

    def __init__(self, names: Collection[str]) -> None:
        """Locate PostgreSQL and install the packages, or raise `MissingPrerequisite`. Only the peers in `names` are measured."""
        if postgres.find_bin_directory() is None:
            raise MissingPrerequisite(postgres.MISSING)
        self._names = names
        self._python = packages.python()
        self._tried: Mapping[WorkerConfig, float] = {}
        self._database_description = ""

    def measure(self, folder: Path, size: Workload) -> PeerResults:
        """Measure the selected peers on a new database in `folder`."""
        with postgres.running(folder) as database:
            self._database_description = database.describe()
            burst_per_s = {
                heading: size.burst / self._time_program(f"{name}_burst", database, size.burst, *arguments)
                for name, heading, arguments in BURST_PROGRAMS
                if name in self._names
            }
            procrastinate = started_s = None
            if "procrastinate" in self._names:
                procrastinate = self._measure_procrastinate(database, size)
            if "apscheduler" in self._names and size.large_burst:
                started_s = self._time_program("apscheduler_dates", database, size.large_burst)
            return PeerResults(procrastinate, burst_per_s, started_s)

    def _measure_procrastinate(self, database: Postgres, size: Workload) -> RoundResult:
        """Run the whole workload with the fastest worker configuration, which the first call determines."""
        queue = Procrastinate(database, self._python)
        try:
            self._tried = self._tried or queue.try_configs()
            queue.config = max(self._tried, key=self._tried.__getitem__)
            return measure_round(queue, size.burst, size.latency_window_s)
        finally:
            queue.stop()

    def print_settings(self) -> None:
        """Print the peers' versions and settings."""
        versions = packages.versions()
        tried = ", ".join(f"{config}: {per_s:,.0f}/s" for config, per_s in self._tried.items())
        settings = {
            "procrastinate": f"workers x jobs at once, the fastest of {tried}",
            "pgqueuer": "one worker, asyncpg, uvloop, durable tables",
            "dbos": "one process, no concurrency limit, polling every 50 ms",
            "apscheduler": "BackgroundScheduler, SQLAlchemyJobStore, ten threads",
        }
        rows = [[f"{name} {versions[name]}", settings[name]] for name in self._names]
        table(["peer", "settings"], [["PostgreSQL, unreplicated", self._database_description], *rows])

    def _time_program(self, module: str, database: Postgres, *arguments: int) -> float:
        """Run a module of this package in the peers' environment; return the seconds that it prints."""
        argv = [self._python, "-m", f"bench.peers.{module}", str(database.folder), *map(str, arguments)]
        process = subprocess.run(argv, capture_output=True, text=True, env=ENVIRON, timeout=TIMEOUT_S, check=False)
        if process.returncode != 0:
            raise Failed(f"{module}: {process.stderr[-800:]}")
        return float(process.stdout)
