"""This checkout against another commit, or alone if there is none."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final

from bench.scenarios.election import Fault, time_failover
from bench.support import noop_tasks, rig, runners
from bench.support.builds import Build
from bench.support.delays import SLOW_DISKS, THREE_REGIONS, THREE_ZONES, Condition
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.product import Product
from bench.support.rounds import Comparison, Target, alternate, at_least, at_most, print_comparisons
from bench.support.submit import RATE_LIMIT

BURST: Final = 3_000
FAULTS: Final = 2
DELAY_WINDOW_S: Final = 7
"""The runs of one second start together, so each second gives one independent sample."""
_UNDELAYED: Final = (
    (f"{BURST:,} one-off jobs due at once, runs/s", at_least(1)),
    (f"{BURST:,} schedules due at once, runs/s", at_least(1)),
    ("Start delay at 10 runs a second, ms", at_most(1)),
    ("Peak voter memory, MiB", at_most(1)),
    ("Failover after kill -9, ms", at_most(1)),
    ("Failover after SIGSTOP, ms", at_most(1)),
)


def run_submit_to_start(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print the time from submitting a job until its task starts, on slow disks."""
    ours, theirs = _compare(
        folder / "submit-to-start", rounds, builds, rig.DEFAULT_SLOTS, lambda it: it.latency(SLOW_DISKS).start_ms
    )
    _print(builds, [Comparison(f"`submit` to start at {SLOW_DISKS}, ms", ours, theirs, at_most(1))])


def run_slots(folder: Path, rounds: int, builds: Sequence[Build], slots: int) -> None:
    """Print the throughput of a default worker in three zones, or of one with many slots in three regions."""
    cases: dict[int, tuple[rig.Task, Condition, Target]] = {
        rig.DEFAULT_SLOTS: (rig.BRIEF, THREE_ZONES, at_least(1.2)),
        rig.MANY_SLOTS: (rig.NO_OP, THREE_REGIONS, at_least(1.5)),
    }
    task, condition, target = cases[slots]
    ours, theirs = _compare(folder / f"slots{slots}", rounds, builds, slots, lambda it: it.runs_per_s(task, condition))
    _print(builds, [Comparison(f"{task.title} on {slots} slots at {condition}, runs/s", ours, theirs, target)])


def run_elections(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print the failover times of `election`, with one cluster of each build."""
    rows = []
    with ExitStack() as stack:
        clusters = {
            build.title: stack.enter_context(runners.running(folder / f"elections{n}", runners.Setup(build)))
            for n, build in enumerate(builds)
        }
        for fault in Fault:
            measurements = {title: partial(_failover_ms, voters, fault) for title, voters in clusters.items()}
            ours, theirs = alternate(rounds, measurements).values()
            rows.append(Comparison(f"Failover after {fault.value}, ms", ours, theirs, at_most(1)))
    _print(builds, rows)


def _failover_ms(voters: runners.Runners, fault: Fault) -> float:
    elapsed_s = time_failover(voters, fault)
    leader_of(voters)  # the restart must not compete with the other cluster's failover
    return MS * elapsed_s


def run_undelayed(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print the main figures of `path` and `election`, with a new cluster for each build in every round."""
    folders = (folder / f"undelayed{n}" for n in count())
    measurements = {build.title: partial(lambda it: _measure_undelayed(next(folders), it), build) for build in builds}
    ours, theirs, *_ = *alternate(rounds, measurements).values(), []
    rows = [
        Comparison(title, [each[n] for each in ours], [each[n] for each in theirs], target)
        for n, (title, target) in enumerate(_UNDELAYED)
    ]
    _print(builds, rows)


def _measure_undelayed(folder: Path, build: Build) -> list[float]:
    """Return the figures of `_UNDELAYED`, without TLS or added delays."""
    with runners.running(folder, runners.Setup(build, rate_limit=RATE_LIMIT)) as voters:
        cluster = Product(voters, rig.MANY_SLOTS, noop_tasks.WORKER, target=noop_tasks.TARGET)
        cluster.add_catch_all_rule()
        delay_ms = median(cluster.start_delays_ms(10, DELAY_WINDOW_S))
        figures = [BURST / cluster.job_burst_s(BURST), BURST / cluster.burst_s(BURST), delay_ms, voters.peak_rss_mib()]
        figures += [MS * median(time_failover(voters, fault) for _ in range(FAULTS)) for fault in Fault]
        voters.processes.kill("worker", *voters.ports)
    return [round(each, 1) for each in figures]


def _compare(
    folder: Path, rounds: int, builds: Sequence[Build], slots: int, measure: Callable[[rig.Rig], float]
) -> tuple[list[float], list[float]]:
    """Start a cluster of each build and measure them in turn; return the results of the first and of any second."""
    folder.mkdir()
    with ExitStack() as stack:
        rigs = {it.title: stack.enter_context(rig.running(folder / str(n), slots, it)) for n, it in enumerate(builds)}
        ours, theirs, *_ = *alternate(rounds, {title: partial(measure, it) for title, it in rigs.items()}).values(), []
    return ours, theirs


def _print(builds: Sequence[Build], rows: Sequence[Comparison]) -> None:
    ours, theirs, *_ = *(each.title for each in builds), "no --against"
    print_comparisons(ours, theirs, rows)
