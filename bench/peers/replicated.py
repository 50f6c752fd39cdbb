"""Procrastinate and DBOS on PostgreSQL with a synchronous standby, under the same delays as Fencepost."""

from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from bench.peers import packages, postgres
from bench.peers.packages import MissingPrerequisite
from bench.peers.procrastinate import Procrastinate, WorkerConfig
from bench.support import clients
from bench.support.delays import DIRECT_OFFSET, Condition
from bench.support.job_queue import JobQueue
from bench.support.processes import Processes
from bench.support.table import print_line

NAMES: Final = ("procrastinate", "dbos")
SERVERS: Final = ("postgres", "standby")
LOW_CONCURRENCY: Final = 5
PRIMING_JOBS: Final = 1_000
DBOS_PROCESSES: Final = (1, 2)
DBOS_POLLS_MS: Final = (50, 10)
"""The default is a second."""
PROCRASTINATE_RESULTS: Final = (
    "SELECT count(*), extract(epoch FROM max(at)) FROM procrastinate_events WHERE type = 'succeeded'"
)
DBOS_RESULTS: Final = "SELECT count(*), max(completed_at) / 1000.0 FROM dbos.workflow_status WHERE status = 'SUCCESS'"

StartQueue = Callable[[], AbstractContextManager[JobQueue]]


class ReplicatedPeers:
    """Runs one peer at a time. Each leaves no workers and no rows, so that polls and vacuums disturb no other."""

    def __init__(self, database: postgres.ReplicatedPostgres, python: str) -> None:
        """`python` is the interpreter that has the peers' packages."""
        self._database = database
        self._python = python
        self._procrastinate = Procrastinate(database, python)

    def batch_defer_s(self, jobs: int, condition: Condition) -> float:
        """Return the seconds that Procrastinate's client takes to store jobs, without a worker."""
        with self._database.delays.applied(condition):
            timing = clients.submit(self._client("procrastinate"), clients.Submission(jobs))
        self._database.query("TRUNCATE procrastinate_jobs CASCADE")
        return timing.elapsed_s

    def configurations(self, name: str, slots: int) -> dict[str, StartQueue]:
        """Return the configurations to try for one of `NAMES`, by title. None runs more than `slots` jobs at once."""
        return self._dbos_configurations(slots) if name == "dbos" else self._procrastinate_configurations(slots)

    def _procrastinate_configurations(self, slots: int) -> dict[str, StartQueue]:
        """Each process fetches one job per commit, so with delays the number of processes matters most."""
        found: dict[str, StartQueue] = {}
        most = min(slots, 20)
        for processes in (max(1, most // 2), most):
            share = slots // processes
            for concurrency in (share, min(share, LOW_CONCURRENCY)):
                config = WorkerConfig(processes, concurrency)
                found[f"Procrastinate, {config}"] = partial(self._running_procrastinate, config)
        return found

    def _dbos_configurations(self, slots: int) -> dict[str, StartQueue]:
        found: dict[str, StartQueue] = {}
        for processes in DBOS_PROCESSES[:slots]:
            config = WorkerConfig(processes, slots // processes)
            for poll_ms in DBOS_POLLS_MS:
                found[f"DBOS, {config}, polling every {poll_ms} ms"] = partial(self.running_dbos, config, poll_ms)
        return found

    @contextmanager
    def _running_procrastinate(self, config: WorkerConfig) -> Iterator[JobQueue]:
        self._prime_procrastinate_statistics()
        try:
            self._procrastinate.start_workers(config)
            yield JobQueue(
                client=self._client("procrastinate"),
                workers=self._procrastinate.processes,
                worker_cpu_s=self._procrastinate.processes.total_cpu_s,
                total_cpu_s=partial(self._cpu_s_with, self._procrastinate.processes),
                cpu_s_by_pid=partial(self._cpu_s_by_pid_with, self._procrastinate.processes),
                delays=self._database.delays,
                last_result_s=partial(self._last_result_s, PROCRASTINATE_RESULTS),
                analyze=partial(self._database.query, "ANALYZE procrastinate_jobs"),
            )
        finally:
            self._procrastinate.stop()
        self._database.query("TRUNCATE procrastinate_jobs CASCADE")

    def _prime_procrastinate_statistics(self) -> None:
        """Leave an empty table with the column statistics of a full queue, which TRUNCATE keeps.

        Idle workers cache their query plans. One that expects no waiting job takes minutes once a large batch arrives.
        """
        clients.submit(self._client("procrastinate"), clients.Submission(PRIMING_JOBS))
        self._database.query("ANALYZE procrastinate_jobs; TRUNCATE procrastinate_jobs CASCADE")

    @contextmanager
    def running_dbos(self, config: WorkerConfig, poll_ms: int) -> Iterator[JobQueue]:
        """Start DBOS's workers, and drop its tables on exit."""
        url = f"postgresql://postgres@127.0.0.1:{self._database.port - DIRECT_OFFSET}/postgres?sslmode=disable"
        program = [self._python, "-m", "bench.peers.dbos_worker", url]
        workers = Processes(self._database.folder)
        try:
            for number in range(config.workers):  # one at a time, since the first creates the schema
                name = f"dbos{number}"
                workers.start(name, [*program, name, str(config.concurrency), str(poll_ms)])
                ready = workers.folder / f"{name}.ready"
                workers.wait_for("DBOS to start", ready.exists)
                ready.unlink()
            yield JobQueue(
                client=self._client("dbos"),
                workers=workers,
                worker_cpu_s=workers.total_cpu_s,
                total_cpu_s=partial(self._cpu_s_with, workers),
                cpu_s_by_pid=partial(self._cpu_s_by_pid_with, workers),
                delays=self._database.delays,
                last_result_s=partial(self._last_result_s, DBOS_RESULTS),
                analyze=partial(self._database.query, "ANALYZE dbos.workflow_status"),
            )
        finally:
            workers.stop()
        self._database.query("DROP SCHEMA dbos CASCADE")

    def _cpu_s_with(self, workers: Processes) -> float:
        return workers.total_cpu_s() + sum(map(self._database.processes.cpu_s, SERVERS))

    def _cpu_s_by_pid_with(self, workers: Processes) -> dict[int, float]:
        return workers.cpu_s_by_pid() | self._database.processes.cpu_s_by_pid(*SERVERS)

    def _client(self, name: str) -> clients.Program:
        return clients.Program(self._python, f"bench.peers.{name}_client", self._database.conninfo)

    def _last_result_s(self, sql: str, jobs: int) -> float | None:
        succeeded, last_s = self._database.query(sql).split("|")
        return float(last_s) if int(succeeded) == jobs else None


@contextmanager
def running(folder: Path, names: Collection[str]) -> Iterator[ReplicatedPeers | None]:
    """Start the two servers and always stop them on exit.

    Yields None if `names` selects no peer, or after printing a missing prerequisite.
    """
    if not names:
        yield None
        return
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
        peers = ReplicatedPeers(database, python)
        database.delays.check_disks(SERVERS)
        yield peers
