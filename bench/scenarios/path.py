"""End to end, from scheduled time to recorded result, against job queues and schedulers on PostgreSQL."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.peers.comparison import PeerResults, Peers
from bench.support import noop_tasks, product, runners
from bench.support.budget import remaining_s, repeat
from bench.support.figures import quantile, ratio, spread
from bench.support.jobs import LATENCY_LOADS, RoundResult, Workload, measure_round, report_burst
from bench.support.processes import Failed
from bench.support.submit import RATE_LIMIT
from bench.support.table import print_line, print_progress, table

LATENCY_TARGETS: Final = {1: "at most 20 / 35", 10: "at most 25 / 40"}


class Round(msgspec.Struct, frozen=True):
    """All systems' results in one round.

    Attributes:
        one_off_per_s: Fencepost's rate in the smaller burst, with one-off jobs instead of schedules; None without tasks.
        owner_changed: Fencepost's leadership changed during the round.
        bytes_per_run: growth of one voter's checkpoint under the steady load.
        voter_mib: the highest peak resident memory of any voter.
    """

    ours: RoundResult
    one_off_per_s: float | None
    owner_changed: bool
    peer_results: PeerResults
    bytes_per_run: float
    voter_mib: float


def run(folder: Path, max_rounds: int, workload: Workload, peers: Peers | None, *, with_tasks: bool) -> None:
    """Measure new clusters and the peers for up to `max_rounds` within --budget; print the tables.

    Jobs use a stub engine or, `with_tasks`, no-op Python functions like the peers'.

    Raises:
        Failed: Fencepost's first round did not finish.
    """
    folder.chmod(0o711)  # the postgres user must reach its data directory
    rounds: list[Round] = []
    worker, target = (noop_tasks.WORKER, noop_tasks.TARGET) if with_tasks else (product.STUB_WORKER, product.COMMAND)

    def run_round() -> None:
        """Measure a fresh cluster, then any peers, and append the results to `rounds`."""
        round_folder = folder / f"path{len(rounds)}"
        round_folder.mkdir()
        print_progress(f"Round {len(rounds) + 1}: Fencepost")
        with runners.running(round_folder / "ours", runners.Setup(rate_limit=RATE_LIMIT)) as voters:
            cluster = product.Product(voters, workload.slots, worker, target=target)
            cluster.add_catch_all_rule()
            one_off_per_s = None
            if with_tasks:  # a one-off job cannot be a command
                jobs_s = report_burst(workload.burst, cluster.job_burst_s(workload.burst), "one-off jobs")
                one_off_per_s = workload.burst / jobs_s
            ours = measure_round(cluster, workload.burst, workload.latency_window_s, workload.large_burst)
            owner_changed, sizes = cluster.owner_changed(), (cluster.bytes_per_run(), voters.peak_rss_mib())
        peer_results = peers.measure(round_folder, workload) if peers else PeerResults()
        rounds.append(Round(ours, one_off_per_s, owner_changed, peer_results, *sizes))

    try:
        repeat(run_round, max_rounds, remaining_s)
    except Failed as failed:
        if not rounds:
            raise
        print_line(f"\nThe last round was aborted: {failed}")
    print_line(f"\nCompleted {len(rounds)} of {max_rounds} rounds within --budget.\n")
    if peers:
        peers.print_settings()
        print_line("")
    _print_tables([each.ours for each in rounds], [each.peer_results for each in rounds])
    _print_bursts(rounds, workload)
    _print_scaling(rounds, workload)
    if owner_changed := sum(each.owner_changed for each in rounds):
        print_line(
            f"\nNote: leadership moved in {owner_changed} rounds. The machine was overloaded; discard these results."
        )


def _print_tables(ours: Sequence[RoundResult], peer_results: Sequence[PeerResults]) -> None:
    """Print throughput, start latency and CPU tables that compare Fencepost with its peers."""
    theirs = [each.procrastinate for each in peer_results if each.procrastinate]

    def row(label: str, figure: Callable[[RoundResult], float], digits: int, target: str) -> list[str]:
        """Return a table row: the label, `figure` for Fencepost and Procrastinate, their ratio and the target."""
        a = [figure(result) for result in ours]
        b = [figure(each.procrastinate) if each.procrastinate else None for each in peer_results]
        return [label, spread(a, digits), spread(b, digits), ratio(a, b), target]

    rows = [
        row("steady: jobs/s", lambda result: result.steady.jobs_per_s, 0, "at least 2 x"),
        row("steady: CPU ms per job, all processes", lambda result: result.steady.total_cpu_ms, 2, "at most 1.3 ms"),
    ]
    table(["metric", "fencepost", "procrastinate", "ratio", "target"], rows)
    print_line("")
    table(
        ["jobs per second: start latency in ms, p50 / p99 / max", "fencepost", "procrastinate", "target"],
        [[str(n), _format_latency(ours, n), _format_latency(theirs, n), LATENCY_TARGETS[n]] for n in LATENCY_LOADS],
    )
    print_line("")
    table(
        ["steady: CPU ms per job", "median (min-max)"],
        [
            [f"{system}: {name}", spread([result.steady.cpu_ms[name] for result in results], 2)]
            for system, results in (("fencepost", ours), ("procrastinate", theirs))
            for name in (results[0].steady.cpu_ms if results else ())
        ],
    )


def _print_bursts(rounds: Sequence[Round], workload: Workload) -> None:
    """Print the smaller burst of schedules and of one-off jobs beside each peer, then the larger beside APScheduler."""
    ours, peers = [each.ours for each in rounds], [each.peer_results for each in rounds]
    schedules, jobs = [each.burst_per_s for each in ours], [each.one_off_per_s for each in rounds]
    rates = {name: [each.burst_per_s[name] for each in peers] for name in peers[0].burst_per_s}
    if any(each.procrastinate for each in peers):
        rates["Procrastinate"] = [each.procrastinate.burst_per_s if each.procrastinate else None for each in peers]
    print_line("")
    table(
        [f"{workload.burst:,} due at once", "jobs/s", "ratio of our one-off jobs", "ratio of our schedules"],
        [
            ["fencepost: one-off jobs", spread(jobs), "", ""],
            ["fencepost: schedules", spread(schedules), "", ""],
            *([name, spread(theirs), ratio(jobs, theirs), ratio(schedules, theirs)] for name, theirs in rates.items()),
        ],
    )
    print_line("")
    if any(started_s := [each.apscheduler_s for each in peers]):
        done_s = [each.large_burst_s for each in ours if each.large_burst_s]
        table(
            ["due at once", "fencepost: s until all were done", "APScheduler: s until all had started", "ratio"],
            [[f"{workload.large_burst:,}", spread(done_s, 1), spread(started_s, 1), ratio(done_s, started_s)]],
        )
        print_line("")


def _print_scaling(rounds: Sequence[Round], workload: Workload) -> None:
    """Print Fencepost's disk and memory use, and its rate in the larger burst relative to the smaller."""
    rows = [
        ["bytes per retained run, on each voter", spread([each.bytes_per_run for each in rounds]), "below 1,000"],
        ["peak voter memory in MiB", spread([each.voter_mib for each in rounds]), "below 256"],
    ]
    if per_s := [workload.large_burst / each.ours.large_burst_s for each in rounds if each.ours.large_burst_s]:
        share = f"{ratio(per_s, [each.ours.burst_per_s for each in rounds])} the rate at {workload.burst:,}"
        rows.append([f"{workload.large_burst:,} due at once: jobs/s", f"{spread(per_s)}; {share}", "at least 0.8 x"])
    print_line("")
    table(["metric", "fencepost", "target"], rows)


def _format_latency(results: Sequence[RoundResult], jobs_per_s: int) -> str:
    """Format the start latency percentiles over all rounds."""
    delays = [delay for result in results for delay in result.start_delays_ms[jobs_per_s]]
    if not delays:
        return "none"
    return f"{quantile(delays, 0.5):,.0f} / {quantile(delays, 0.99):,.0f} / {max(delays):,.0f}, of {len(delays)}"
