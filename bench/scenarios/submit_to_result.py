"""Throughput from the first submission to the last recorded result, against tuned, replicated peers."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from bench.peers import replicated
from bench.peers.replicated import StartQueue
from bench.support import job_queue, noop_tasks, runners
from bench.support.builds import Build
from bench.support.clients import Submission
from bench.support.delays import THREE_ZONES
from bench.support.job_queue import LATENCY, RATE, WORKER_CPU, JobQueue
from bench.support.product import Product
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import Comparison, Figures, Target, alternate, at_least, at_most, print_comparisons
from bench.support.table import print_line, print_progress

TRIAL_SHARE: Final = 0.15
"""The size of a tuning trial, relative to a measurement."""
CALLS: Final = ("batch", "single", "small", "random")
SMALL_BATCHES: Final = (3, 20)
JOBS_PER_GROUP: Final = 10
ARRIVALS_PER_S: Final = 200
ARRIVAL_CLIENTS: Final = 32
"""Enough that a client's previous call has usually returned when its next one is due."""
PEER_TARGETS: Final = {None: at_least(1.8), 1: at_least(1)}
"""The rate over each peer's on `MANY_SLOTS`, by the jobs per call: a whole batch, or one.

They assume a profile-guided build of Python, such as Debian's.
"""

Rounds = Sequence[Figures]


class Systems(NamedTuple):
    """The builds and peers to measure, each with `slots` jobs at once. The first build is compared with the rest."""

    builds: Sequence[Build]
    peers: Collection[str]
    slots: int


def submissions_for(calls: Sequence[str], jobs: int, clients: int) -> list[Submission]:
    """Return the workloads for some of `CALLS`."""
    by_call = {
        "batch": [Submission(jobs)],
        "single": [Submission(jobs, clients, per_call=1)],
        "small": [Submission(jobs, clients, per_call=size) for size in SMALL_BATCHES],
        "random": [Submission(jobs, ARRIVAL_CLIENTS, per_call=1, jobs_per_s=ARRIVALS_PER_S)],
    }
    return [submission for call in calls for submission in by_call[call]]


def run_groups(folder: Path, rounds: int, systems: Systems, jobs: int) -> None:
    """Compare groups that run one job at a time with Procrastinate's `lock`."""
    compared = Systems(systems.builds[:1], {"procrastinate"} & set(systems.peers), systems.slots)
    run(folder, rounds, compared, [Submission(jobs, groups=max(jobs // JOBS_PER_GROUP, 1))])


def run(folder: Path, rounds: int, systems: Systems, submissions: Sequence[Submission]) -> None:
    """Tune the peers, then print the rates and ratios for each way to submit."""
    groups = submissions[0].groups
    folders = (folder / f"{'group-locks' if groups else 'submit-to-result'}{n}" for n in count())
    queues: dict[str, StartQueue] = {
        f"Fencepost, {build.title}": partial(running_fencepost, folders, build, systems.slots, has_groups=bool(groups))
        for build in systems.builds
    }
    names = [name for name in replicated.NAMES if name in systems.peers]
    with replicated.running(next(folders), names) as peers:
        if peers is not None:
            trial = Submission(max(1, round(TRIAL_SHARE * submissions[0].jobs)), groups=groups)
            for name in names:
                configurations = peers.configurations(name, systems.slots)
                fastest = _find_fastest(configurations, trial)
                queues[fastest] = configurations[fastest]
        # Each round has every workload, because they are also compared with each other.
        measurements = {
            (str(submission), title): partial(_measure, start, submission)
            for submission in submissions
            for title, start in queues.items()
        }
        results = alternate(rounds, measurements)
    for submission in submissions:
        print_line(f"### {submission.jobs:,} jobs, {submission}, on {systems.slots} slots at {THREE_ZONES}\n")
        _print_results({title: results[str(submission), title] for title in queues}, submission, systems.slots)
    ours = next(iter(queues))
    _print_small_batches({each: _column(results[str(each), ours], RATE) for each in submissions})


@contextmanager
def running_fencepost(
    folders: Iterator[Path],
    build: Build,
    slots: int,
    worker: Sequence[str] = noop_tasks.WORKER,
    *,
    has_groups: bool = False,
) -> Iterator[JobQueue]:
    """Start a new TLS cluster and one worker. Only `slots` differs from the defaults."""
    with runners.running(next(folders), runners.Setup(build, tls=True, delayed=True)) as voters:
        assert voters.delays is not None
        product = Product(voters, slots, worker, limit_pool=False)
        if has_groups:
            voters.post("/v1/apply", {"pools": [{"name": "default", "per_group": {"limit": 1}}]})
        yield JobQueue(
            client=voters.default_client(),
            workers=voters.processes,
            worker_cpu_s=partial(voters.processes.cpu_s, "worker"),
            total_cpu_s=lambda: sum(map(voters.processes.cpu_s, ("worker", *voters.ports))),
            cpu_s_by_pid=partial(voters.processes.cpu_s_by_pid, "worker", *voters.ports),
            delays=voters.delays,
            last_result_s=product.last_result_s,
            own_figures=lambda: {
                "Peak voter memory, MiB": voters.peak_rss_mib(),
                "Commits": product.commit_count(),
                "Median from acceptance to start, ms": median(product.recent_start_delays_ms()),
            },
        )
        voters.delays.check_disks([*voters.ports, "worker"])
        if product.owner_changed():
            print_line(f"Note: leadership moved in a round of {build.title}.\n")
        voters.processes.kill("worker", *voters.ports)


def _measure(start: StartQueue, submission: Submission) -> Figures:
    with start() as queue:
        return job_queue.measure(queue, submission, THREE_ZONES)


def _find_fastest(configurations: Mapping[str, StartQueue], trial: Submission) -> str:
    rates = {}
    for title, start in configurations.items():
        rates[title] = _measure(start, trial)[RATE]
        print_progress(f"Trial of {title}: {rates[title]:,.0f}/s")
    return max(rates, key=rates.__getitem__)


def _print_results(results: Mapping[str, Rounds], submission: Submission, slots: int) -> None:
    """Print the first system's figures beside those of each other system, or alone."""
    ours, *others = results
    for other in others or ["no --against"]:
        targets = targets_against(other, submission, slots) if others else {}
        theirs = results.get(other, [])
        titles = (theirs or results[ours])[0]
        rows = [
            Comparison(title, _column(results[ours], title), _column(theirs, title), targets.get(title))
            for title in titles
        ]
        print_comparisons(ours, other, rows)
        print_line("")


def targets_against(other: str, submission: Submission, slots: int) -> dict[str, Target]:
    """Return the bounds on Fencepost's ratios to the system titled `other`: another build, or a peer."""
    is_build = other.startswith("Fencepost")
    if submission.jobs_per_s:  # the arrivals set the rate
        return {WORKER_CPU: at_most(1), LATENCY: at_most(1)} if is_build else {}
    if is_build:
        return {RATE: at_least(1)}
    if submission.groups:
        return {RATE: at_least(2)}
    if slots == MANY_SLOTS and submission.per_call in PEER_TARGETS:
        return {RATE: PEER_TARGETS[submission.per_call]}
    return {}


def _print_small_batches(rates: Mapping[Submission, Sequence[float]]) -> None:
    """Compare small batches with single calls, if both were measured."""
    rows = []
    for submission, rate in rates.items():
        singles = submission._replace(per_call=1)
        if submission.per_call in SMALL_BATCHES and singles in rates:
            rows.append(Comparison(f"Jobs/s, {submission}", rate, rates[singles], at_least(1)))
    if rows:
        print_line("### Small batches against single calls\n")
        print_comparisons("batches", "single calls", rows)


def _column(rounds: Rounds, title: str) -> list[float]:
    return [each[title] for each in rounds]
