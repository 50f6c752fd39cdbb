"""Runs the end-to-end workload on each peer in turn, each with a new PostgreSQL server."""

import shutil
import subprocess
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from bench.peers import packages, postgres
from bench.peers.packages import MissingPrerequisite
from bench.peers.postgres import Postgres
from bench.peers.procrastinate import Procrastinate, WorkerConfig
from bench.support.budget import remaining_s, time_limit
from bench.support.jobs import RoundResult, Workload, measure_round, report_burst
from bench.support.processes import ENVIRON, GRACE_S, Failed
from bench.support.table import print_line, print_progress, table

NAMES: Final = ("procrastinate", "pgqueuer", "dbos", "apscheduler")
CLEANUP_S: Final = 2 * GRACE_S
"""The part of --budget reserved for stopping a peer's workers and its database."""
BURST_PROGRAMS: Final = (
    ("pgqueuer", "PgQueuer, defaults", ()),
    ("pgqueuer", "PgQueuer, batches of 100", (100,)),
    ("dbos", "DBOS", ()),
)
"""The peer, row heading and extra arguments of each `PEER_burst` run."""


class PeerResults(msgspec.Struct, frozen=True):
    """The peers' results in one round; None or absent for those that failed or were not selected.

    Attributes:
        burst_per_s: jobs per second in the smaller burst, by row heading.
        apscheduler_s: seconds until APScheduler had started the whole large burst.
    """

    procrastinate: RoundResult | None = None
    burst_per_s: Mapping[str, float | None] = {}
    apscheduler_s: float | None = None


class Peers:
    """Benchmarks other job queues on PostgreSQL. The first round selects Procrastinate's fastest configuration."""

    def __init__(self, names: Collection[str], timeout_s: float) -> None:
        """Locate PostgreSQL and install the packages, or raise `MissingPrerequisite`.

        Only the peers in `names` are measured, each for at most `timeout_s` per round.
        """
        if postgres.find_bin_directory() is None:
            raise MissingPrerequisite(postgres.MISSING)
        self._names = names
        self._timeout_s = timeout_s
        self._python = packages.python()
        self._trial_rates: Mapping[WorkerConfig, float] = {}
        self._database_description = ""

    def measure(self, folder: Path, workload: Workload) -> PeerResults:
        """Measure the selected peers, with temporary databases in `folder`. A failed peer is reported and skipped."""
        burst_per_s = {}
        for name, heading, arguments in BURST_PROGRAMS:
            if name in self._names:
                program = partial(time_program, self._python, f"{name}_burst", workload.burst, arguments)
                elapsed_s = self._run_peer(heading, folder, program)
                burst_per_s[heading] = workload.burst / elapsed_s if elapsed_s else None
        procrastinate = apscheduler_s = None
        if "procrastinate" in self._names:
            procrastinate = self._run_peer("Procrastinate", folder, partial(self._measure_procrastinate, workload))
        if "apscheduler" in self._names and workload.large_burst:
            program = partial(time_program, self._python, "apscheduler_dates", workload.large_burst, ())
            apscheduler_s = self._run_peer("APScheduler", folder, program)
        return PeerResults(procrastinate, burst_per_s, apscheduler_s)

    def _run_peer[T](self, heading: str, folder: Path, measure: Callable[[Postgres], T]) -> T | None:
        """Call `measure` with a temporary PostgreSQL server; on failure or timeout, print the reason and return None.

        The timeout is --peer-timeout or the rest of --budget, whichever is shorter; with no time left, nothing runs.
        Also stores the server's description for `print_settings`.
        """
        limit_s = min(self._timeout_s, remaining_s() - CLEANUP_S)
        advice = f"raise {'--budget' if limit_s < self._timeout_s else '--peer-timeout'}"
        if limit_s <= 0:
            print_line(f"\nNo result for {heading}: no time left; {advice}")
            return None
        print_progress(heading)
        try:
            with (
                time_limit(limit_s, f"timed out after {limit_s:.0f} s; {advice}"),
                postgres.running(folder / "pg", Postgres) as database,
            ):
                self._database_description = database.describe()
                return measure(database)
        except Failed as error:
            print_line(f"\nNo result for {heading}: {error}")
            return None
        finally:
            shutil.rmtree(folder / "pg", ignore_errors=True)

    def _measure_procrastinate(self, workload: Workload, database: Postgres) -> RoundResult:
        """Run the whole workload with the fastest worker configuration, which the first call determines."""
        queue = Procrastinate(database, self._python)
        try:
            self._trial_rates = self._trial_rates or queue.try_configs()
            queue.config = max(self._trial_rates, key=self._trial_rates.__getitem__)
            return measure_round(queue, workload.burst, workload.latency_window_s)
        finally:
            queue.stop()

    def print_settings(self) -> None:
        """Print the peers' versions and settings."""
        versions = packages.versions()
        tried = ", ".join(f"{config}: {per_s:,.0f}/s" for config, per_s in self._trial_rates.items())
        settings = {
            "procrastinate": f"workers x jobs at once, the fastest of {tried}",
            "pgqueuer": "one worker, asyncpg, uvloop, durable tables",
            "dbos": "one process, no concurrency limit, polling every 50 ms",
            "apscheduler": "BackgroundScheduler, SQLAlchemyJobStore, ten threads",
        }
        rows = [[f"{name} {versions[name]}", settings[name]] for name in self._names]
        table(["peer", "settings"], [["PostgreSQL, unreplicated", self._database_description], *rows])


def time_program(python: str, module: str, jobs: int, arguments: tuple[int, ...], database: Postgres) -> float:
    """Run a burst program in the peers' environment; report and return the seconds it prints. Raises `Failed`."""
    argv = [python, "-m", f"bench.peers.{module}", str(database.folder), str(jobs), *map(str, arguments)]
    process = subprocess.run(argv, capture_output=True, text=True, env=ENVIRON, check=False, start_new_session=True)
    if process.returncode != 0:
        raise Failed(f"{module}: {process.stderr[-800:]}")
    return report_burst(jobs, float(process.stdout))


def set_up(names: Collection[str], timeout_s: float) -> Peers | None:
    """Return `Peers`, installing their packages if necessary; or print the missing prerequisite and return None."""
    try:
        return Peers(names, timeout_s)
    except MissingPrerequisite as missing:
        print_line(f"\nSkipping the peers: {missing}.")
        return None
