"""Console overhead: throughput and start delays with and without ten viewers of the live overview page."""

import http.client
import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import cycle, islice
from pathlib import Path
from statistics import median
from typing import Final

from bench.scenarios.cold_start import seed
from bench.support import console, product, runners
from bench.support.budget import remaining_s, repeat
from bench.support.canary import Canary
from bench.support.figures import MS, ratio, spread
from bench.support.jobs import STEP_S, Steady
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.rounds import Figures, alternate
from bench.support.table import print_line, table
from fencepost.console.panels.run_chart import RANGES

VIEWERS: Final = 10
TARGET: Final = "at least 0.95 x"


def run(folder: Path, rounds: int, jobs_per_s: int) -> None:
    """Start a cluster and console; print throughput and CPU cost at `jobs_per_s` without and with open pages."""
    by_viewers: dict[bool, list[Steady]] = {False: [], True: []}
    with runners.running(folder / "consoles") as voters:
        cluster = product.Product(voters, slots=1_000, worker=product.STUB_WORKER)
        console.start(voters)
        cluster.steady(jobs_per_s, STEP_S)  # warm-up

        def run_round() -> None:
            """Record one steady-load measurement without console pages open and one with them."""
            by_viewers[False].append(cluster.steady(jobs_per_s, STEP_S))
            with _open_pages(voters):
                by_viewers[True].append(cluster.steady(jobs_per_s, STEP_S))

        repeat(run_round, rounds, remaining_s)
    baseline, with_viewers = by_viewers[False], by_viewers[True]

    def row(label: str, name: str) -> list[str]:
        """Return a table row of process `name`'s CPU time per job without and with open pages."""
        pair = [[result.cpu_ms[name] for result in results] for results in (baseline, with_viewers)]
        return [label, *(spread(each, 2) for each in pair), ratio(pair[1], pair[0]), ""]

    rates = [[result.jobs_per_s for result in results] for results in (baseline, with_viewers)]
    print_line(f"\n{len(baseline)} rounds; {jobs_per_s} jobs are due each second.\n")
    table(
        ["metric", "no viewers", f"{VIEWERS} viewers", "ratio", "target"],
        [
            ["jobs/s", *(spread(each, 0) for each in rates), ratio(rates[1], rates[0]), TARGET],
            row("CPU ms per job: owner", "owner"),
            row("CPU ms per job: a follower", "follower 1"),
        ],
    )


def run_retained(folder: Path, rounds: int, runs: int, seconds: int) -> None:
    """Print a one-second schedule's start delays in a cluster with `runs` retained runs, with and without viewers."""
    home = folder / "console-retained"
    home.mkdir()
    voters = runners.Runners(home, runners.Setup(with_canary=True))
    seed(voters, runs)
    try:
        for name in voters.ports:
            voters.start(name)
        voters.processes.wait_for("the first start", voters.settled, product.TIMEOUT_S, product.POLL_S)
        console.start(voters)
        canary = Canary(voters)
        owner = leader_of(voters)
        counts: list[tuple[int, float]] = []

        def idle() -> Figures:
            return _measure_starts(canary, seconds, lambda: time.sleep(product.POLL_S))

        def viewed() -> Figures:
            with _open_pages(voters):
                return idle()

        def counted() -> Figures:
            """A chart's refresh rarely coincides with a start, so make every start meet one."""
            return _measure_starts(canary, seconds, lambda: counts.append(_count_day(voters, owner)))

        results = alternate(rounds, {"no viewers": idle, f"{VIEWERS} viewers": viewed, "counting nonstop": counted})
        retained = voters.get_json(owner, "/v1/status")["runs"]["Succeeded"]
    finally:
        voters.processes.stop()
    rows = [
        [metric, *(spread([each[metric] for each in figures], 0) for figures in results.values())]
        for metric in results["no viewers"][0]
    ]
    table([f"{retained:,} runs retained at the end", *results], rows)
    totals, durations_ms = zip(*counts, strict=True)
    print_line(f"\nCounting the last day's {totals[-1]:,} runs took {spread(durations_ms, 0)} ms.")


def _measure_starts(canary: Canary, seconds: int, meanwhile: Callable[[], None]) -> Figures:
    """Call `meanwhile` repeatedly, and return the start delays of the runs that fall due in the next `seconds`."""
    first_s = math.ceil(time.time())
    due = range(first_s, first_s + seconds)
    while time.time() < due.stop + 1:
        meanwhile()
    delays_ms = canary.delays_ms(due)
    if not delays_ms:
        raise Failed("no run of the canary started")
    return {
        "median start delay, ms": round(median(delays_ms)),
        "longest start delay, ms": round(max(delays_ms)),
        "runs not started": seconds - len(delays_ms),
    }


def _count_day(voters: runners.Runners, owner: str) -> tuple[int, float]:
    """Request the counts of the longest chart; return their total and the milliseconds that the request took."""
    day = RANGES["24h"]
    start_s = time.perf_counter()
    spans = voters.get_json(owner, f"/v1/history?span_s={day.bar_s}&limit={day.bars}&by_failure=true")
    if spans is None:
        raise Failed("the owner did not count its history")
    return sum(sum(span["states"].values()) for span in spans), MS * (time.perf_counter() - start_s)


@contextmanager
def _open_pages(voters: runners.Runners) -> Iterator[None]:
    """Sign in `VIEWERS` sessions and drain their event streams in threads during the block; may raise `Failed`."""
    with ExitStack() as stack:
        for chart_range in islice(cycle(RANGES), VIEWERS):
            session = console.sign_in(voters)
            connection = http.client.HTTPConnection("127.0.0.1", session.port, timeout=60)
            stack.callback(connection.close)
            connection.request("GET", f"/?range={chart_range}&live=1", headers=session.headers)
            stream = connection.getresponse()
            if stream.headers.get("Content-Type") != "text/event-stream":
                raise Failed("the console did not return an event stream")
            threading.Thread(target=_drain_stream, args=(stream,), daemon=True).start()
        yield


def _drain_stream(stream: http.client.HTTPResponse) -> None:
    """Discard an event stream until it closes."""
    with suppress(OSError, ValueError, AttributeError, http.client.HTTPException):
        while stream.read1(1 << 16):
            pass
