"""Throughput from the first submission to the last recorded result, against tuned, replicated peers."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

from bench.peers import replicated
from bench.peers.replicated import StartQueue
from bench.support import job_queue, noop_tasks, runners
from bench.support.builds import Build
from bench.support.clients import Submission
from bench.support.delays import THREE_ZONES
from bench.support.figures import spread
from bench.support.job_queue import JobQueue, Result
from bench.support.product import Product
from bench.support.rig import DEFAULT_SLOTS, MANY_SLOTS
from bench.support.rounds import NOISE, Comparison, Target, alternate, at_least, print_comparisons
from bench.support.table import print_line, print_progress, table

TRIAL_SHARE: Final = 0.15
"""The size of a tuning trial, relative to a measurement."""
TARGETS: Final = {
    ("Fencepost", "batch", DEFAULT_SLOTS): at_least(1.5),
    ("Procrastinate", "batch", DEFAULT_SLOTS): at_least(1),
    ("Fencepost", "single", MANY_SLOTS): at_least(1.2),
    ("Fencepost", "batch", MANY_SLOTS): at_least(1 - NOISE),
}
"""By compared system, kind of call and slots. Those for Fencepost are against 0.6.0."""


class Systems(NamedTuple):
    """The builds and peers to measure, each with `slots` jobs at once. The first build is compared with the rest."""

    builds: Sequence[Build]
    peers: Collection[str]
    slots: int


def run(folder: Path, rounds: int, systems: Systems, submissions: Sequence[Submission]) -> None:
    """Tune the peers, then print the rates and ratios for each way to submit."""
    folders = (folder / f"submit-to-result{n}" for n in count())
    queues: dict[str, StartQueue] = {
        f"Fencepost, {build.title}": partial(_running, folders, build, systems.slots) for build in systems.builds
    }
    names = [name for name in replicated.NAMES if name in systems.peers]
    with replicated.running(next(folders), names) as peers:
        if peers is not None:
            trial = Submission(max(1, round(TRIAL_SHARE * submissions[0].jobs)))
            for name in names:
                configurations = peers.configurations(name, systems.slots)
                fastest = _find_fastest(configurations, trial)
                queues[fastest] = configurations[fastest]
        for submission in submissions:
            measurements = {title: partial(_measure, start, submission) for title, start in queues.items()}
            _print_results(alternate(rounds, measurements), submission, systems.slots)


@contextmanager
def _running(folders: Iterator[Path], build: Build, slots: int) -> Iterator[JobQueue]:
    """Start a new TLS cluster and one worker. Only `slots` differs from the defaults."""
    with runners.running(next(folders), runners.Setup(build, tls=True, delayed=True)) as voters:
        assert voters.delays is not None
        product = Product(voters, slots, noop_tasks.WORKER, limit_pool=False)
        yield JobQueue(voters.default_client(), voters.processes, voters.delays, product.last_result_s)
        voters.delays.check_disks([*voters.ports, "worker"])
        if product.owner_changed():
            print_line(f"Note: leadership moved in a round of {build.title}.\n")
        voters.processes.kill("worker", *voters.ports)


def _measure(start: StartQueue, submission: Submission) -> Result:
    with start() as queue:
        return job_queue.measure(queue, submission, THREE_ZONES)


def _find_fastest(configurations: Mapping[str, StartQueue], trial: Submission) -> str:
    rates = {}
    for title, start in configurations.items():
        rates[title] = _measure(start, trial).jobs_per_s
        print_progress(f"Trial of {title}: {rates[title]:,.0f}/s")
    return max(rates, key=rates.__getitem__)


def _print_results(results: Mapping[str, Sequence[Result]], submission: Submission, slots: int) -> None:
    print_line(f"### {submission.jobs:,} jobs, {submission}, on {slots} slots at {THREE_ZONES}\n")
    rates, rows = {}, []
    for title, rounds in results.items():
        rates[title] = [each.jobs_per_s for each in rounds]
        rows.append([title, spread(rates[title]), spread([each.submit_s for each in rounds], 2)])
    table(["system", "jobs/s, submission to result", "s until all were submitted"], rows)
    print_line("")
    ours, *others = rates
    comparisons = [Comparison(title, rates[ours], rates[title], _target(title, submission, slots)) for title in others]
    if comparisons:
        print_comparisons(f"{ours}, jobs/s", "other", comparisons)
        print_line("")


def _target(title: str, submission: Submission, slots: int) -> Target | None:
    system = title.partition(",")[0]
    return TARGETS.get((system, "batch" if submission.batched else "single", slots))
