"""End to end, from scheduled time to recorded result, against job queues and schedulers on PostgreSQL."""

import math
import signal
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.peers.comparison import PeerResults, Peers
from bench.peers.packages import Missing
from bench.support import noop_tasks, product, runners
from bench.support.figures import quantile, ratio, spread
from bench.support.jobs import AT_ONCE, RoundResult, Size, measure_round
from bench.support.processes import Failed
from bench.support.table import print_line, table

LATENCY_TARGETS: Final = {1: "at most 20 / 35", 10: "at most 25 / 40"}


class Round(msgspec.Struct, frozen=True):
    """All systems' results in one round.

    Attributes:
        moved: Fencepost's leadership changed during the round.
        peer_results: the peers' results, if they ran.
        bytes_per_run: growth of one voter's checkpoint under the steady load.
        voter_mib: the highest peak resident memory of any voter.
    """

    ours: RoundResult
    moved: bool
    peer_results: PeerResults | None
    bytes_per_run: float
    voter_mib: float


def run(folder: Path, most: int, size: Size, peer_names: Sequence[str], *, with_tasks: bool) -> None:
    """Measure end-to-end jobs on new clusters and the peers, up to `most` rounds within --budget; print the tables.

    Jobs use a stub engine or, `with_tasks`, no-op Python functions like the peers'.

    Raises:
        Failed: the first round did not finish.
    """
    peers = _peers(peer_names) if peer_names else None
    folder.chmod(0o711)  # the postgres user must reach its data directory
    rounds: list[Round] = []
    worker, target = (noop_tasks.WORKER, noop_tasks.TARGET) if with_tasks else (product.NOOP, product.COMMAND)

    def once() -> None:
        """Measure a fresh cluster, then any peers, and append the results to `rounds`."""
        place = folder / f"path{len(rounds)}"
        place.mkdir()
        with runners.running(place / "ours") as voters:
            cluster = product.Product(voters, size.slots, worker, target=target)
            ours = measure_round(cluster, size.burst, size.late_s, size.many)
            moved, sizes = cluster.moved(), (cluster.bytes_per_run(), voters.peak_rss_mib())
        rounds.append(Round(ours, moved, peers.turn(place / "pg", size) if peers else None, *sizes))

    try:
        repeat(once, most, left_s)
    except Failed as failed:
        if not rounds:
            raise
        print_line(f"\nThe last round was aborted: {failed}")
    print_line(f"\nCompleted {len(rounds)} of {most} rounds within --budget.\n")
    if peers:
        peers.print_settings()
        print_line("")
    _print_tables([each.ours for each in rounds], [each.peer_results for each in rounds if each.peer_results], size)
    _print_scaling(rounds, size)
    if moved := sum(each.moved for each in rounds):
        print_line(f"\nNote: leadership moved in {moved} rounds. The machine was overloaded; discard these results.")


def repeat(once: Callable[[], None], most: int, left_s: Callable[[], float]) -> None:
    """Call `once` up to `most` times, while the remaining time exceeds its longest duration."""
    longest_s = 0.0
    for _ in range(most):
        if longest_s >= left_s():
            return
        began_s = time.monotonic()
        once()
        longest_s = max(longest_s, time.monotonic() - began_s)


def left_s() -> float:
    """Return the seconds left of --budget, or infinity."""
    return signal.getitimer(signal.ITIMER_REAL)[0] or math.inf


def _peers(names: Sequence[str]) -> Peers | None:
    """Set up the peers, or print why they are skipped and return None."""
    try:
        return Peers(names)
    except Missing as missing:
        print_line(f"\nSkipping the peers: {missing}.")
        return None


def _print_tables(ours: Sequence[RoundResult], peer_results: Sequence[PeerResults], size: Size) -> None:
    """Print throughput, start latency, burst and CPU tables that compare Fencepost with its peers."""
    theirs = [each.procrastinate for each in peer_results if each.procrastinate]

    def row(what: str, figure: Callable[[RoundResult], float], digits: int, wanted: str) -> list[str]:
        """Return a table row: the label, `figure` for Fencepost and Procrastinate, their ratio and the target."""
        a, b = [figure(seen) for seen in ours], [figure(seen) for seen in theirs]
        return [what, spread(a, digits), spread(b, digits), ratio(a, b), wanted]

    rows = [
        row("steady: jobs/s", lambda seen: seen.steady.jobs_per_s, 0, "at least 2 x"),
        row(f"{size.burst:,} due at once: jobs/s", lambda seen: seen.burst_per_s, 0, "at least 3 x"),
        row("steady: CPU ms per job, all processes", lambda seen: seen.steady.whole_cpu_ms, 2, "at most 1.3 ms"),
    ]
    table(["metric", "fencepost", "procrastinate", "ratio", "target"], rows)
    print_line("")
    table(
        ["jobs per second: start latency in ms, p50 / p99 / max", "fencepost", "procrastinate", "target"],
        [[str(n), _format_latency(ours, n), _format_latency(theirs, n), LATENCY_TARGETS[n]] for n in AT_ONCE],
    )
    print_line("")
    _print_bursts(ours, peer_results, size)
    table(
        ["steady: CPU ms per job", "median (min-max)"],
        [
            [f"{who}: {name}", spread([seen.steady.cpu_ms[name] for seen in turns], 2)]
            for who, turns in (("fencepost", ours), ("procrastinate", theirs))
            for name in (turns[0].steady.cpu_ms if turns else ())
        ],
    )


def _print_bursts(ours: Sequence[RoundResult], peers: Sequence[PeerResults], size: Size) -> None:
    """Print the comparisons with the peers that run only bursts, if any ran."""
    per_s = [each.burst_per_s for each in ours]
    if peers and peers[0].burst_per_s:
        rates = {name: [each.burst_per_s[name] for each in peers] for name in peers[0].burst_per_s}
        table(
            [f"{size.burst:,} due at once: jobs/s", "fencepost", "peer", "ratio"],
            [[name, spread(per_s), spread(theirs), ratio(per_s, theirs)] for name, theirs in rates.items()],
        )
        print_line("")
    if started_s := [each.started_s for each in peers if each.started_s]:
        done_s = [each.many_s for each in ours if each.many_s]
        table(
            ["due at once", "fencepost: s until all were done", "APScheduler: s until all had started", "ratio"],
            [[f"{size.many:,}", spread(done_s, 1), spread(started_s, 1), ratio(done_s, started_s)]],
        )
        print_line("")


def _print_scaling(rounds: Sequence[Round], size: Size) -> None:
    """Print Fencepost's disk and memory use, and its rate in the larger burst relative to the smaller."""
    rows = [
        ["bytes per retained run, on each voter", spread([each.bytes_per_run for each in rounds]), "below 1,000"],
        ["peak voter memory in MiB", spread([each.voter_mib for each in rounds]), "below 256"],
    ]
    if per_s := [size.many / each.ours.many_s for each in rounds if each.ours.many_s]:
        share = f"{ratio(per_s, [each.ours.burst_per_s for each in rounds])} the rate at {size.burst:,}"
        rows.append([f"{size.many:,} due at once: jobs/s", f"{spread(per_s)}; {share}", "at least 0.9 x"])
    print_line("")
    table(["metric", "fencepost", "target"], rows)


def _format_latency(turns: Sequence[RoundResult], at_once: int) -> str:
    """Format the start latency percentiles over all rounds."""
    late_ms = [late for seen in turns for late in seen.late_ms[at_once]]
    if not late_ms:
        return "none"
    return f"{quantile(late_ms, 0.5):,.0f} / {quantile(late_ms, 0.99):,.0f} / {max(late_ms):,.0f}, of {len(late_ms)}"
