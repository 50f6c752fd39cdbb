"""Runs the end-to-end workload on Procrastinate and then APScheduler, sharing one PostgreSQL server."""

import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from bench.peers import packages, postgres
from bench.peers.packages import Missing
from bench.peers.postgres import Postgres
from bench.peers.procrastinate import Procrastinate, WorkerConfig
from bench.support.jobs import RoundResult, Size, measure_round
from bench.support.processes import ENVIRON, Failed
from bench.support.table import table

STARTED_WITHIN_S: Final = 1_800


class PeerResults(msgspec.Struct, frozen=True):
    """The peers' results in one round.

    Attributes:
        started_s: seconds until APScheduler had started the whole large burst.
    """

    procrastinate: RoundResult
    started_s: float


class Peers:
    """Measures the peers. The first round selects Procrastinate's fastest worker configuration."""

    def __init__(self) -> None:
        """Locate PostgreSQL and install the packages, or raise `Missing`."""
        if postgres.programs() is None:
            raise Missing(postgres.MISSING)
        self._python = packages.python()
        self._tried: Mapping[WorkerConfig, float] = {}
        self._about = ""

    def turn(self, folder: Path, size: Size) -> PeerResults:
        """Measure both peers on a new database in `folder`."""
        with postgres.running(folder) as database:
            queue = Procrastinate(database, self._python)
            try:
                if not self._tried:
                    self._tried, self._about = queue.try_configs(), database.about()
                queue.crew = self._fastest_config()
                seen = measure_round(queue, size.burst, size.late_s)
            finally:
                queue.stop()
            return PeerResults(seen, self._apscheduler_start_s(database, size.many))

    def print_settings(self) -> None:
        """Print the peers' versions and settings."""
        versions = packages.versions()
        tried = ", ".join(f"{crew}: {per_s:,.0f}/s" for crew, per_s in self._tried.items())
        rows = [
            ["PostgreSQL", self._about],
            [
                f"procrastinate {versions['procrastinate']}",
                f"workers x jobs at once: {self._fastest_config()}, of {tried}",
            ],
            [f"APScheduler {versions['apscheduler']}", "BackgroundScheduler, SQLAlchemyJobStore, ten threads"],
        ]
        table(["peer", "settings"], rows)

    def _fastest_config(self) -> WorkerConfig:
        return max(self._tried, key=lambda crew: self._tried[crew])

    def _apscheduler_start_s(self, database: Postgres, jobs: int) -> float:
        argv = [self._python, "-m", "bench.peers.apscheduler_dates", str(database.folder), str(jobs)]
        done = subprocess.run(argv, capture_output=True, text=True, env=ENVIRON, timeout=STARTED_WITHIN_S, check=False)
        if done.returncode != 0:
            raise Failed(f"APScheduler: {done.stderr[-800:]}")
        return float(done.stdout)
