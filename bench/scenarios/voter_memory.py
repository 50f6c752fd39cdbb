"""The level at which the voters' memory settles while jobs run."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from bench.support import default_client, noop_tasks, runners
from bench.support.builds import Build
from bench.support.effects import Effects
from bench.support.member import leader_of
from bench.support.processes import Processes
from bench.support.product import POLL_S, TIMEOUT_S, Product
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import at_most
from bench.support.table import print_line

BATCH_JOBS: Final = 2_000
SAMPLE_EVERY_JOBS: Final = 10_000
SETTLED_JOBS: Final = 60_000
"""The caches are full by then, so a build that is measured only for comparison stops there."""
TARGET_MIB: Final = at_most(155)


class Sample(NamedTuple):
    """The voters' resident memory after a number of jobs, and their CPU time so far."""

    jobs: int
    term: int
    owner_mib: float
    followers_mib: list[float]
    cpu_s: float

    def __str__(self) -> str:
        """Format as a table row."""
        followers = ", ".join(f"{each:.1f}" for each in self.followers_mib)
        return f"| {self.jobs:,} | {self.owner_mib:.1f} | {followers} | {self.cpu_s:.0f} | {self.term} |"


def run(folder: Path, builds: Sequence[Build], jobs: int) -> None:
    """Print the voters' memory while the first build runs `jobs` jobs, and then that of any other build."""
    measured, *others = builds
    samples = _measure(folder / "voter-memory", measured, jobs)
    settled_mib = [max(each.owner_mib, *each.followers_mib) for each in samples if each.jobs >= SETTLED_JOBS]
    if settled_mib:
        print_line(f"Largest RSS from {SETTLED_JOBS:,} jobs on: {max(settled_mib):.1f} MiB.")
        print_line(f"Target: {TARGET_MIB}. Met: {TARGET_MIB.verdict(max(settled_mib))}.\n")
    for build in others:
        _measure(folder / f"voter-memory-{build.title}", build, min(jobs, SETTLED_JOBS))


def _measure(folder: Path, build: Build, jobs: int) -> list[Sample]:
    """Run the jobs on a new cluster, one batch at a time, and print each sample as it is taken."""
    print_line(f"| {build.title}: jobs | owner's RSS, MiB | followers' RSS, MiB | voters' CPU, s | Raft term |")
    print_line("|---|---|---|---|---|")
    with (
        runners.running(folder, runners.Setup(build)) as voters,
        default_client.connect(str(voters.cluster / "operator.toml")) as client,
    ):
        effects = Effects(folder)
        product = Product(voters, MANY_SLOTS, noop_tasks.WORKER, limit_pool=False)
        samples = [_print_sample(voters, 0)]
        for first in range(0, jobs, BATCH_JOBS):
            submitted = min(first + BATCH_JOBS, jobs)
            client.submit_batch(range(first, submitted))
            _wait_for_results(voters.processes, product, effects, submitted)
            if submitted % SAMPLE_EVERY_JOBS == 0 or submitted == jobs:
                samples.append(_print_sample(voters, submitted))
        effects.check_each_ran_once(jobs)
        print_line(f"\nPeak RSS of any voter, between samples too: {voters.peak_rss_mib():.1f} MiB.\n")
        voters.processes.kill("worker", *voters.ports)
    return samples


def _wait_for_results(processes: Processes, product: Product, effects: Effects, jobs: int) -> None:
    processes.wait_for("the jobs to run", lambda: effects.count() >= jobs, TIMEOUT_S, POLL_S)
    processes.wait_for("the results", lambda: product.run_counts()["Succeeded"] == jobs, TIMEOUT_S, POLL_S)


def _print_sample(voters: runners.Runners, jobs: int) -> Sample:
    processes = voters.processes
    owner = leader_of(voters)
    sample = Sample(
        jobs=jobs,
        term=voters.term(),
        owner_mib=processes.rss_mib(owner),
        followers_mib=[processes.rss_mib(name) for name in voters.ports if name != owner],
        cpu_s=sum(map(processes.cpu_s, voters.ports)),
    )
    print_line(str(sample))
    return sample
