"""The cost of a one-off job as the cluster fills, and a very large load of delayed jobs beside a one-second schedule."""

import math
import shutil
import time
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.scenarios.cold_start import time_cold_start
from bench.scenarios.submit_cost import SETTLE_S, US, settled_cluster
from bench.support import runners
from bench.support.builds import Build
from bench.support.canary import Canary
from bench.support.default_client import TASK
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.submit import RATE_LIMIT
from bench.support.table import print_line, print_progress, table
from fencepost import Client, NewJob

GROWTH: Final = 20
"""The large size, as a multiple of the small one."""
JOBS_PER_CALL: Final = 50_000
"""Bounds the client's memory. All calls share a key, so the voters see one batch."""
PROBE: Final = "bench.support.stall_probe"

CPU: Final = "all voters' CPU per job, µs"
WRITTEN: Final = "written per job and voter, KiB"
STALL: Final = "a follower's longest stall, ms"
ELECTIONS: Final = "elections"
LIMITS: Final = {WRITTEN: at_most(10), STALL: at_most(200)}
"""With the large number stored."""


class Loader:
    """Submits delayed jobs with increasing IDs and distinct arguments, all under one batch key."""

    def __init__(self, voters: runners.Runners) -> None:
        """Start with no jobs."""
        self._config = voters.cluster / "operator.toml"
        self._key = runners.operation_key(time.time_ns())
        self._stored = 0

    def fill_to(self, total: int) -> None:
        """Submit jobs until `total` are stored. Raises `Failed` if one is not created."""
        with Client.from_config(str(self._config)) as client:
            while self._stored < total:
                orders = range(self._stored, min(self._stored + JOBS_PER_CALL, total))
                batch = {f"Order-{order}": NewJob(TASK, {"order": order}) for order in orders}
                jobs = client.submit_many(batch, namespace="bench", delay=timedelta(days=1), key=self._key)
                if not all(job.created for job in jobs.values()):
                    raise Failed(f"not every job from {orders.start:,} on was created")
                self._stored = orders.stop
                print_progress(f"{self._stored:,} jobs are stored")


def run(folder: Path, rounds: int, build: Build, jobs: int) -> None:
    """Print the cost of `jobs` more jobs when `GROWTH` times as many are stored, and when as many are."""
    folders = (folder / f"stored-jobs{n}" for n in count())
    measurements = {
        f"{stored:,} stored": partial(_measure, folders, build, stored, jobs) for stored in (GROWTH * jobs, jobs)
    }
    results = alternate(rounds, measurements)
    print_figures(results, {CPU: at_most(1.2)})
    title, large = next(iter(results.items()))
    print_line("")
    for name, limit in LIMITS.items():
        worst = max(each[name] for each in large)
        print_line(f"With {title}, {name}: {worst:g} in the worst round; {limit}: {limit.verdict(worst)}.")


def _measure(folders: Iterator[Path], build: Build, stored: int, added: int) -> Figures:
    """Fill a new cluster, and measure the next `added` jobs until the voters have saved them."""
    folder = next(folders)
    with settled_cluster(folder, runners.Setup(build, rate_limit=RATE_LIMIT, probe=PROBE)) as voters:
        loader = Loader(voters)
        loader.fill_to(stored)
        time.sleep(SETTLE_S)
        owner, term = leader_of(voters), voters.term()
        cpu_before_s, bytes_before = _usage(voters)
        for name in voters.ports:
            voters.probe_path(name).write_text("0\n", encoding="ascii")
        loader.fill_to(stored + added)
        time.sleep(SETTLE_S)
        cpu_s, written = _usage(voters)
        figures: Figures = {
            CPU: round(US * (cpu_s - cpu_before_s) / added),
            WRITTEN: round((written - bytes_before) / 1024 / added / runners.VOTERS, 1),
            STALL: max(_longest_stall_ms(voters, name) for name in voters.ports if name != owner),
            ELECTIONS: voters.term() - term,
        }
        voters.processes.kill(*voters.ports)
    shutil.rmtree(folder)
    return figures


def _usage(voters: runners.Runners) -> tuple[float, int]:
    """Return the CPU seconds that all voters have used, and the bytes that they have written to files."""
    processes = voters.processes
    return sum(map(processes.cpu_s, voters.ports)), sum(map(processes.written_bytes, voters.ports))


def _longest_stall_ms(voters: runners.Runners, name: str) -> int:
    return max(map(int, voters.probe_path(name).read_text(encoding="ascii").split()))


def run_large_load(folder: Path, jobs: int) -> None:
    """Load `jobs` delayed jobs beside a one-second schedule, then kill and restart all voters."""
    setup = runners.Setup(with_canary=True, rate_limit=RATE_LIMIT, probe=PROBE)
    with settled_cluster(folder / "million-jobs", setup) as voters:
        canary = Canary(voters)
        for name in voters.ports:
            voters.probe_path(name).write_text("0\n", encoding="ascii")
        term, start_s = voters.term(), time.time()
        Loader(voters).fill_to(jobs)
        load_s = time.time() - start_s
        due = range(math.ceil(start_s), math.ceil(time.time() + SETTLE_S))  # includes the last save
        time.sleep(2 * SETTLE_S)
        delays_ms = canary.delays_ms(due)
        missed, elections = len(due) - len(delays_ms), voters.term() - term
        disk_bytes = sum(each.stat().st_size for each in voters.checkpoint_path("node1").parent.iterdir())
        rows = [
            ("time to load, s", f"{load_s:.1f}"),
            ("jobs/s", f"{jobs / load_s:,.0f}"),
            (ELECTIONS, str(elections)),
            ("missed occurrences", f"{missed} of {len(due)}"),
            ("longest start delay, ms", f"{max(delays_ms, default=math.inf):,.0f}"),
            ("a voter's longest stall, ms", f"{max(_longest_stall_ms(voters, name) for name in voters.ports):,}"),
            ("disk per voter, MiB", f"{disk_bytes >> 20:,}"),
            ("peak voter memory, MiB", f"{voters.peak_rss_mib():.0f}"),
        ]
        rows.append(("cold start, s", f"{time_cold_start(voters, canary):.1f}"))
    table(("metric", f"{jobs:,} delayed jobs"), rows)
    print_line(f"\nNo election and no missed occurrence: {'NO' if elections or missed else 'yes'}.")
