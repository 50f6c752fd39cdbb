"""The CPU time and memory that submitting and running a job cost, without TLS or added delays."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.support import clients, noop_tasks, runners
from bench.support.builds import Build
from bench.support.effects import Effects
from bench.support.member import leader_of
from bench.support.product import POLL_S, TIMEOUT_S, Product
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.submit import RATE_LIMIT
from bench.support.table import print_line
from fencepost.cluster.raft.integrity import COMPARE_SOON_S
from fencepost.cluster.raft.maintenance import MAX_UNSAVED_S

US: Final = 1_000_000
SETTLE_S: Final = MAX_UNSAVED_S + 0.5
"""Followers apply a change, and voters save it, after the client has its response. That work counts too."""
SINGLE_SHARE: Final = 0.05
BATCH: Final = "Submit in a batch"
SINGLE: Final = "Single `submit`"
RUN: Final = "Run"
VOTERS_CPU: Final = "all voters' CPU per job, µs"
CLIENT_CPU: Final = "client's CPU per job, µs"
MEMORY: Final = "peak voter memory, MiB"
TARGETS: Final = {
    f"{BATCH}: {VOTERS_CPU}": at_most(0.5),
    f"{RUN}: {VOTERS_CPU}": at_most(1),
    f"{RUN}: {MEMORY}": at_most(1),
    f"{SINGLE}: {CLIENT_CPU}": at_most(1),
}
"""Against 0.5.0."""


def run(folder: Path, rounds: int, builds: Sequence[Build], jobs: int) -> None:
    """Print each build's cost to submit a batch, to run it, and to submit jobs one at a time."""
    folders = (folder / f"submit-cost{n}" for n in count())
    measurements = {build.title: partial(_measure_all_steps, folders, build, jobs) for build in builds}
    print_figures(alternate(rounds, measurements), TARGETS)


def run_scaling(folder: Path, rounds: int, build: Build, jobs: int) -> None:
    """Print the cost to submit ten times `jobs`, relative to that of `jobs`."""
    folders = (folder / f"submit-scaling{n}" for n in count())
    measurements = {f"{size:,} jobs": partial(_measure_batch, folders, build, size) for size in (10 * jobs, jobs)}
    print_figures(alternate(rounds, measurements), {f"{BATCH}: {VOTERS_CPU}": at_most(1.3)})


def _measure_all_steps(folders: Iterator[Path], build: Build, jobs: int) -> Figures:
    singles = clients.Submission(max(1, round(SINGLE_SHARE * jobs)), per_call=1, first=jobs)
    with settled_cluster(next(folders), runners.Setup(build)) as voters:
        figures = _submit(voters, BATCH, clients.Submission(jobs))
        figures |= _run_jobs(voters, jobs)
        figures |= _submit(voters, SINGLE, singles)
        voters.processes.kill(*voters.ports)
    return figures


def _measure_batch(folders: Iterator[Path], build: Build, jobs: int) -> Figures:
    # The default rate limit would pace only the larger batch.
    with settled_cluster(next(folders), runners.Setup(build, rate_limit=RATE_LIMIT)) as voters:
        figures = _submit(voters, BATCH, clients.Submission(jobs))
        voters.processes.kill(*voters.ports)
    return figures


@contextmanager
def settled_cluster(folder: Path, setup: runners.Setup) -> Iterator[runners.Runners]:
    """Start voters, and wait out their first comparison of the tables, which would add a full scan to some step."""
    with runners.running(folder, setup) as voters:
        time.sleep(COMPARE_SOON_S + 1)
        yield voters


def _submit(voters: runners.Runners, step: str, submission: clients.Submission) -> Figures:
    with _measuring_voters(voters, step, submission.jobs) as figures:
        timing = clients.submit(voters.default_client(), submission)
    figures[f"{step}: {CLIENT_CPU}"] = round(US * timing.cpu_s / submission.jobs)
    figures[f"{step}: jobs/s"] = round(submission.jobs / timing.elapsed_s)
    return figures


def _run_jobs(voters: runners.Runners, jobs: int) -> Figures:
    """Start a worker, run the stored jobs, and stop it."""
    processes = voters.processes
    effects = Effects(processes.folder)
    with _measuring_voters(voters, RUN, jobs) as figures:
        product = Product(voters, MANY_SLOTS, noop_tasks.WORKER, limit_pool=False)
        processes.wait_for("the jobs to run", lambda: effects.count() >= jobs, TIMEOUT_S, POLL_S)
        processes.wait_for("the results", lambda: product.last_result_s(jobs), every_s=POLL_S)
    figures[f"{RUN}: worker's CPU per job with its startup, µs"] = round(US * processes.cpu_s("worker") / jobs)
    processes.terminate("worker")
    effects.check_each_ran_once(jobs)
    return figures


@contextmanager
def _measuring_voters(voters: runners.Runners, step: str, jobs: int) -> Iterator[Figures]:
    """Yield a dictionary that receives the voters' cost of the block when it exits."""
    figures: Figures = {}
    owner = leader_of(voters)
    term = voters.term()
    before_s = {name: voters.processes.cpu_s(name) for name in voters.ports}
    yield figures
    time.sleep(SETTLE_S)
    used_us = {name: US * (voters.processes.cpu_s(name) - before_s[name]) / jobs for name in voters.ports}
    total_us = sum(used_us.values())
    figures[f"{step}: {VOTERS_CPU}"] = round(total_us)
    figures[f"{step}: … the owner's"] = round(used_us[owner])
    figures[f"{step}: … each follower's"] = round((total_us - used_us[owner]) / (runners.VOTERS - 1))
    figures[f"{step}: {MEMORY}"] = round(voters.peak_rss_mib())
    if voters.term() != term:
        print_line(f"Note: leadership moved in a round of this step: {step}.\n")
